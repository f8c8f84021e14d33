
-- Indexes the existing rules, if there are any, and marks the index as complete.
SELECT outbox.index_rules();
