
-- The update to 1.1 changed privileges of these objects. PostgreSQL then recorded the administrator's grants on them as the
-- extension's own, so pg_dump leaves them out. No command changes that record.
DELETE FROM pg_catalog.pg_init_privs WHERE classoid = 'pg_class'::regclass AND objoid = 'outbox.relay_id'::regclass;
UPDATE pg_catalog.pg_init_privs
   SET initprivs = ARRAY[makeaclitem(proowner, proowner, 'EXECUTE', false)]
                   || CASE WHEN proname = 'capture' THEN ARRAY[makeaclitem(0, proowner, 'EXECUTE', false)] END
  FROM pg_catalog.pg_proc AS p
 WHERE (classoid, objoid) = (p.tableoid, p.oid) AND p.oid IN ('outbox.capture'::regproc, 'outbox.track'::regproc);
