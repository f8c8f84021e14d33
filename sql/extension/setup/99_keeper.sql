
SELECT outbox.start_keeper();
