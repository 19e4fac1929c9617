# This part of the load script loads a database that pg_restore has refused. It differs from pg_restore in three ways:
#   - it uses the database's own search path, because a function may call another one without its schema;
#   - it adds each CHECK after the rows, and adds a constraint that they violate as NOT VALID, with a warning;
#   - it refreshes the materialized views in any order that works.

# own_search_path prints the schemas in which the sessions of a database look for names. Its owner's come first.
own_search_path() {
	in_database template1 sql -v name="$1" <<'END'
SELECT string_agg(replace(path, '"$user"', quote_ident(pg_get_userbyid(role))), ', ' ORDER BY place, general, role)
FROM pg_database d, LATERAL (
	SELECT substr(setting, length('search_path=') + 1), CASE setrole WHEN 0 THEN datdba ELSE setrole END,
		CASE setrole WHEN datdba THEN 1 WHEN 0 THEN 2 ELSE 4 END, setdatabase = 0
	FROM pg_db_role_setting, unnest(setconfig) setting WHERE setdatabase IN (0, d.oid) AND setting ~ '^search_path=.'
	UNION ALL SELECT '"$user", public', datdba, 3, true
) paths (path, role, place, general) WHERE datname = :'name';
END
}

# abort prints a statement that fails, even amid the rows of a table. A pipe would hide an exit status.
abort() { printf '\n%s\n' '\.' 'the dump cannot be read;'; }

# section FILE SECTION prints the statements of a part of a dump, without the one that empties the search path.
section() {
	{ restore --section "$2" -f - "$1" || abort; } | {
		while IFS= read -r statement; do
			case $statement in "SELECT pg_catalog.set_config('search_path', '', false);") break ;; esac
			printf '%s\n' "$statement"
		done
		cat
	} || abort
}

define_helpers() {
	cat <<'END'
-- attempt returns the error of a statement that the data does not allow. Any other, as of a full disk, is fatal.
CREATE FUNCTION pg_temp.attempt(statement text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE statement;
	RETURN NULL;
EXCEPTION WHEN cardinality_violation OR data_exception OR integrity_constraint_violation OR feature_not_supported
		OR syntax_error_or_access_rule_violation OR object_not_in_prerequisite_state OR plpgsql_error THEN
	RETURN SQLERRM;
END $$;
CREATE FUNCTION pg_temp.constrain(statement text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	refusal text := pg_temp.attempt(statement);
BEGIN
	IF refusal IS NOT NULL THEN
		EXECUTE rtrim(statement, ';') || ' NOT VALID';
		RAISE WARNING '== the constraint % is now NOT VALID, so it applies only to new rows: %',
			substring(statement FROM 'ADD CONSTRAINT ("[^"]*"|\S+)'), refusal;
	END IF;
END $$;
CREATE TEMP TABLE forgeyard_refreshes (place serial, statement text, refusal text);
END
}

drop_checks() {
	cat <<'END'
CREATE TEMP TABLE forgeyard_checks AS
	SELECT oid AS id, conname AS name, pg_get_constraintdef(oid) AS definition, NULL::int AS round,
		obj_description(oid, 'pg_constraint') AS remark, CASE conrelid WHEN 0 THEN 'DOMAIN' ELSE 'TABLE' END AS kind,
		CASE conrelid WHEN 0 THEN contypid::regtype::text ELSE conrelid::regclass::text END AS owner
	FROM pg_constraint WHERE contype = 'c' AND convalidated AND connamespace <> 'information_schema'::regnamespace
		AND NOT EXISTS (SELECT FROM pg_depend WHERE deptype = 'e'
			AND (classid, objid) IN (('pg_class'::regclass, conrelid), ('pg_type'::regclass, contypid)));
-- A table's own copy of an inherited constraint can be dropped only after that of its parent.
DO $$
DECLARE
	c record;
	this_round int := 0;
BEGIN
	LOOP
		this_round := this_round + 1;
		UPDATE pg_temp.forgeyard_checks SET round = this_round
			WHERE id IN (SELECT oid FROM pg_constraint WHERE coninhcount = 0);
		EXIT WHEN NOT FOUND;
		FOR c IN SELECT * FROM pg_temp.forgeyard_checks WHERE round = this_round LOOP
			EXECUTE format('ALTER %s %s DROP CONSTRAINT %I', c.kind, c.owner, c.name);
		END LOOP;
	END LOOP;
END $$;
END
}

add_checks() {
	cat <<'END'
SELECT format('SELECT pg_temp.constrain(%L)', format('ALTER %s %s ADD CONSTRAINT %I %s', kind, owner, name, definition))
	FROM pg_temp.forgeyard_checks WHERE round IS NOT NULL ORDER BY round, id \gexec
SELECT format('COMMENT ON CONSTRAINT %I ON %s %s IS %L', name, nullif(kind, 'TABLE'), owner, remark)
	FROM pg_temp.forgeyard_checks WHERE remark IS NOT NULL \gexec
END
}

# soften rewrites the last section of a dump, so that the helpers add its foreign keys and refresh its views.
soften() {
	LC_ALL=C awk -v quote="\$forgeyard_$(date +%s)\$" '
		/^-- Name: .*; Type: FK CONSTRAINT; / { before = "SELECT pg_temp.constrain(" }
		/^-- Name: .*; Type: MATERIALIZED VIEW DATA; / {
			before = "INSERT INTO pg_temp.forgeyard_refreshes (statement) VALUES ("
		}
		before != "" && /^(ALTER|REFRESH) / { $0 = before quote $0; before = ""; wrapping = 1 }
		wrapping && /;$/ { $0 = $0 quote ");"; wrapping = 0 }
		{ print }'
}

refresh_views() {
	cat <<'END'
DO $$
DECLARE
	r record;
BEGIN
	LOOP
		FOR r IN SELECT * FROM pg_temp.forgeyard_refreshes ORDER BY place LOOP
			UPDATE pg_temp.forgeyard_refreshes SET refusal = pg_temp.attempt(r.statement) WHERE place = r.place;
		END LOOP;
		DELETE FROM pg_temp.forgeyard_refreshes WHERE refusal IS NULL;
		EXIT WHEN NOT FOUND;
	END LOOP;
	FOR r IN SELECT * FROM pg_temp.forgeyard_refreshes ORDER BY place LOOP
		RAISE WARNING '== a view cannot be read until % succeeds: %', rtrim(r.statement, ';'), r.refusal;
	END LOOP;
END $$;
END
}

# salvage FILE NAME loads a dump into an empty database, and adds to $warnings.
salvage() {
	path=$(own_search_path "$2" | sed 's/[\\ ]/\\&/g')
	said=$({
		define_helpers
		section "$1" pre-data
		drop_checks
		section "$1" data
		add_checks
		section "$1" post-data | soften || abort
		refresh_views
		printf '%s\n' '\echo loaded'
	} | PGOPTIONS="$PGOPTIONS -c search_path=$path" in_database "$2" sql -o /dev/null -v ECHO=errors 2>&1) || :
	if [ "$(printf '%s\n' "$said" | tail -n 1)" != loaded ]; then
		cause=$(printf '%s\n' "$said" | grep -Ev '^(WARNING|DETAIL|HINT|LINE [0-9]+): |^ *(\^|$)' | head -n 5 |
			cut -c1-200 | tr -s '\n ' '  ')
		fail "the database $2 cannot be loaded: $cause"
	fi
	warnings="$warnings
$(printf '%s\n' "$said" | NAME=$2 awk 'sub(/^WARNING:  == /, "") { print "in the database " ENVIRON["NAME"] ", " $0 }')"
}
