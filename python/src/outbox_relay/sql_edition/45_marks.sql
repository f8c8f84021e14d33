-- Marks: let a rule recognize its columns in a restored table.
--
-- A restore renumbers the columns. Their names do not identify them either, because a dump can be made after a migration and
-- before the write that would have recorded it. So setting a rule marks every column, even if the rule hides none:
-- a write can exclude a new column, but cannot alter its table to set marks.
--
-- A mark is a planner option with its default value, zero, written as 0e1, 0e2 and so on. Such an option follows renames and
-- type changes, is part of every dump, blocks no DDL, and changes no plan. Dumps can omit comments and grants, a dependent
-- object would block DROP COLUMN, and a statistics object would slow down the planning of every query.

-- The option that this kind of table normally has no use for.
CREATE OR REPLACE FUNCTION outbox.mark_option(target regclass) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT CASE relkind WHEN 'p' THEN 'n_distinct' ELSE 'n_distinct_inherited' END FROM pg_class WHERE oid = target);
END $$;

-- The subcommands of ALTER TABLE for the missing marks. Only an owner can set them, and a user's own value stays.
CREATE OR REPLACE FUNCTION outbox.missing_marks(target regclass, columns outbox.table_column[]) RETURNS text[] LANGUAGE sql STABLE
RETURN ARRAY(
    SELECT format('ALTER %I SET (%s = ''0e%s'')', name, outbox.mark_option(target),
                  (SELECT coalesce(max(mark), 0) FROM unnest(columns)) + row_number() OVER (ORDER BY number))
      FROM unnest(columns) JOIN pg_attribute ON attrelid = target AND attnum = number
     WHERE (SELECT pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = target)
       AND outbox.mark_option(target) NOT IN (SELECT option_name FROM pg_options_to_table(attoptions)));

-- ALTER TABLE refuses a table with pending trigger events. That must not fail the migration which tracks it.
CREATE OR REPLACE FUNCTION outbox.try_to_alter(target regclass, subcommands text[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF subcommands <> '{}' THEN
        EXECUTE format('ALTER TABLE ONLY %s %s', target, array_to_string(subcommands, ', '));
    END IF;
EXCEPTION WHEN object_in_use OR insufficient_privilege THEN
    NULL;
END $$;

CREATE OR REPLACE FUNCTION outbox.remove_marks(target regclass) RETURNS void LANGUAGE sql
RETURN outbox.try_to_alter(target, ARRAY(SELECT format('ALTER %I RESET (%s)', name, outbox.mark_option(target))
                                           FROM unnest(outbox.columns_of(target)) WHERE mark IS NOT NULL));

-- A tool that rebuilds a table can leave out all marks. That does not mean that the marked columns were dropped.
CREATE OR REPLACE FUNCTION outbox.is_traceable(was outbox.table_column, columns outbox.table_column[]) RETURNS boolean
    LANGUAGE sql IMMUTABLE
RETURN was.mark IS NOT NULL AND EXISTS (SELECT FROM unnest(columns) WHERE mark IS NOT NULL);

-- The names and built-in types of the columns, in the order that a restore gives them: inherited columns come first.
CREATE OR REPLACE FUNCTION outbox.layout_of(target regclass, columns outbox.table_column[]) RETURNS text LANGUAGE sql STABLE
RETURN outbox.digest(ARRAY(
    WITH RECURSIVE lineage (relid, path) AS (
        SELECT target::oid, '{}'::int[]
        UNION ALL
        SELECT inhparent, path || inhseqno FROM lineage JOIN pg_inherits ON inhrelid = relid WHERE pg_partition_root(relid) IS NULL)
    SELECT (name, CASE WHEN outbox.is_built_in(base_type) THEN base_type END)::text FROM unnest(columns)
     ORDER BY (SELECT min(path || ARRAY[NULL, attnum::int])     -- null sorts after every parent
                 FROM lineage JOIN pg_attribute ON attrelid = relid AND attname = name::name), number)::text);

