"""The settings that name the initiator of a write."""

ID_SETTING = "outbox.initiator_id"
TYPE_SETTING = "outbox.initiator_type"
