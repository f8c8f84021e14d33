
-- There are no rules yet, so this only marks their index as complete.
SELECT outbox.index_rules();
