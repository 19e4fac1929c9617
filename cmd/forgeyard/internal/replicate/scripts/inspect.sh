# This script prints what the new server must offer, as the JSON of the type source. It changes nothing.

unset PGTZ PGDATESTYLE # They would hide what the applications' sessions get.

# The database postgres always exists, so it counts only if it has tables.
tables=$(ask_source -d postgres -c 'SELECT count(*) FROM pg_stat_user_tables' 2>/dev/null || echo 0)
ask_source -v main="$main" -v tables="$tables" <<'END'
SET search_path = pg_catalog;
SELECT json_build_object(
	'major', current_setting('server_version_num')::int / 10000, 'main', :'main', 'database', datname,
	'superuser', current_user,
	'bytes', pg_database_size(d.oid),
	'locale', json_build_object('encoding', pg_encoding_to_char(encoding), 'collate', datcollate, 'ctype', datctype,
		'provider', j->>'datlocprovider', 'name', coalesce(j->>'datlocale', j->>'daticulocale'), 'rules', j->>'daticurules'),
	'others', ARRAY(SELECT datname FROM pg_database
		WHERE NOT datistemplate AND oid <> d.oid AND (datname <> 'postgres' OR :tables > 0) ORDER BY 1),
	'roles', ARRAY(SELECT DISTINCT rolname FROM pg_shdepend JOIN pg_roles r ON r.oid = refobjid
		WHERE dbid = d.oid AND deptype IN ('a', 'r') AND rolname <> current_user ORDER BY 1),
	'extensions', ARRAY(SELECT json_build_object('name', extname, 'schema', nspname)
		FROM pg_extension e JOIN pg_namespace n ON n.oid = extnamespace WHERE extname <> 'plpgsql' ORDER BY e.oid),
	'settings', ARRAY(SELECT unnest(setconfig) FROM pg_db_role_setting
		WHERE setdatabase IN (0, d.oid) AND setrole IN (0, (SELECT oid FROM pg_roles WHERE rolname = current_user))
		ORDER BY setrole <> 0, setdatabase <> 0),
	'meanings', (SELECT json_object_agg(name, setting) FROM pg_settings WHERE name IN ('TimeZone', 'DateStyle',
		'IntervalStyle', 'timezone_abbreviations', 'default_text_search_config')),
	'unlogged', ARRAY(SELECT oid::regclass::text FROM pg_class WHERE relkind = 'r' AND relpersistence = 'u' ORDER BY 1),
	'tuned', ARRAY(SELECT name FROM pg_file_settings WHERE sourcefile LIKE '%postgresql.auto.conf'
		AND NOT (name = 'max_slot_wal_keep_size' AND setting SIMILAR TO '[0-9]+B') ORDER BY 1),
	'replication', ARRAY(SELECT 'the logical slot ' || slot_name FROM pg_replication_slots WHERE database = datname
		UNION ALL SELECT 'the subscription ' || subname FROM pg_subscription WHERE subdbid = d.oid))
FROM pg_database d, to_jsonb(d) j WHERE datname = current_database();
END
