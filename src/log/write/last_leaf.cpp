#include "log/write/last_leaf.hpp"

#include "pg/compat.hpp"

extern "C" {
#include "access/nbtree.h"
#include "storage/bufmgr.h"
#include "utils/rel.h"
}

namespace outbox::log {

namespace {

constexpr int lowest_remembering_root = 2; // BTREE_FASTPATH_MIN_LEVEL, which nbtinsert.c keeps to itself

} // namespace

void remember_last_leaf(Oid oid)
{
    Relation index = index_open(oid, NoLock);
    if (RelationGetTargetBlock(index) == InvalidBlockNumber && _bt_getrootheight(index) < lowest_remembering_root)
        if (const Buffer leaf = pg::compat::lock_last_leaf(index); BufferIsValid(leaf)) {
            const BlockNumber block = BufferGetBlockNumber(leaf);
            _bt_relbuf(index, leaf);
            RelationSetTargetBlock(index, block);
        }
    index_close(index, NoLock);
}

} // namespace outbox::log
