-- One store is one schema. No row is ever updated. This script may be run repeatedly, by several sessions at once.
-- It creates the store, fills the empty tables of a schema-only copy, and replaces the functions of an earlier revision
-- or of a renamed schema.
-- A function's arguments and replies never change, so that older releases go on working. Nor does an upgrade add a table,
-- a column or a function: those would stop logical replication, or `pg_restore --clean` of an earlier dump.
DO $create$
DECLARE
    former_role text := current_setting('role');
    is_new bool;
    is_outdated bool;
    may_replace bool;
    shared_role name;
BEGIN
PERFORM pg_advisory_xact_lock(hashtext('{name}'));
is_new := NOT EXISTS (SELECT FROM pg_tables WHERE schemaname = '{name}' AND tablename = 'log');
SELECT coalesce(substring(prosrc FROM 'revision ([0-9]+)')::int, 1) < {revision} OR strpos(prosrc, '{schema}.log') = 0,
       pg_has_role(proowner, 'USAGE') AND has_schema_privilege(pronamespace, 'CREATE')
  INTO is_outdated, may_replace FROM pg_proc JOIN pg_namespace ON pg_namespace.oid = pronamespace
 WHERE nspname = '{name}' AND proname = 'exchange_1';
IF is_new AND FOUND THEN
    RAISE 'the schema {name} has functions but no tables' USING ERRCODE = 'undefined_table';
ELSIF is_outdated AND NOT may_replace THEN
    RAISE WARNING 'only the owner of the schema {name} can replace its outdated functions';
END IF;

IF is_new THEN
-- Logins that rotate are members of one lasting role. That role owns the store, so that the next login can use it.
SELECT r.rolname INTO shared_role FROM pg_roles AS r, pg_database AS d
 WHERE d.datname = current_database() AND current_setting('is_superuser') = 'off' AND NOT r.rolsuper
   AND pg_has_role(r.oid, 'USAGE') AND NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = '{name}')
   AND (r.oid = d.datdba OR r.oid IN (SELECT grantee FROM aclexplode(d.datacl) WHERE privilege_type = 'CREATE'))
 ORDER BY r.oid = d.datdba DESC, r.rolname = current_user, r.rolname LIMIT 1;
IF FOUND THEN
    BEGIN
        PERFORM set_config('role', shared_role, true);
    EXCEPTION WHEN insufficient_privilege THEN NULL;
    END;
END IF;
IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = '{name}') THEN
    CREATE SCHEMA {schema};
END IF;
CREATE TABLE {schema}.log (n bigint PRIMARY KEY, hash bytea NOT NULL, body bytea NOT NULL);
CREATE TABLE {schema}.snapshots (
    n bigint PRIMARY KEY, id bigint NOT NULL, pieces int NOT NULL, made_ms bigint NOT NULL, summary bytea NOT NULL);
CREATE TABLE {schema}.pieces (id bigint, piece int, n bigint NOT NULL, body bytea NOT NULL, PRIMARY KEY (id, piece));
ALTER TABLE {schema}.pieces ALTER body SET STORAGE EXTERNAL;
-- Requests that wait. The topic stands for a lock; 0 means that the request waits only for an author.
CREATE UNLOGGED TABLE {schema}.posts (
    topic bigint NOT NULL, until_ms bigint NOT NULL, arrived_ms bigint NOT NULL, owner bigint NOT NULL, id bigint NOT NULL,
    body text NOT NULL);
CREATE INDEX ON {schema}.posts (topic, until_ms);
CREATE INDEX ON {schema}.posts (until_ms);

CREATE FUNCTION {schema}.clock_ms() RETURNS bigint LANGUAGE sql AS $$
    SELECT floor(date_part('epoch', clock_timestamp()) * 1000)::bigint
$$;

END IF;

IF is_new OR is_outdated AND may_replace THEN
-- Two numbers. The first changes with each start of the server; revision 1 gave one less, so an upgrade begins an epoch.
-- The second changes with each restore: a new table or database has another OID, and a restored marker another xmin.
-- A marker is a row of `pieces` with the id -1. VACUUM FULL, a restart and a physical standby all keep its xmin.
-- The caller may have a lock on the log. The timeout ends a deadlock before the server chooses an administrator as its victim.
CREATE OR REPLACE FUNCTION {schema}.identity() RETURNS text LANGUAGE plpgsql SET lock_timeout = 500 AS $$
DECLARE
    markers bigint;
    restores bigint;
BEGIN
    SELECT count(*), sum((xmin::text::bigint - n) & 4294967295) INTO markers, restores
      FROM {schema}.pieces WHERE id = -1;
    -- The file's path has the database's OID, and costs less than a query of pg_database.
    RETURN ((date_part('epoch', pg_postmaster_start_time()) * 1000000)::bigint + 1)::text || '/' || ((
        '{schema}.log'::regclass::oid::bigint + coalesce(restores, pg_relation_filenode('{schema}.log')::bigint)
        + greatest(markers, 1) * 1000003 * reverse(split_part(reverse(pg_relation_filepath('{schema}.log')), '/', 2))::bigint
    ) & 4294967295)::text;
END $$;

-- Returns the outcome, the clock, the identity, and the rows after a row, with spaces between them. Bytes are in base64.
CREATE OR REPLACE FUNCTION {schema}.tail_1(after bigint, previous text) RETURNS text
LANGUAGE plpgsql SET enable_seqscan = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    wanted bytea := decode(previous, 'base64');
    last_n bigint;
    last_hash bytea;
    agrees bool;
    reached bigint;
    bodies bytea := '';
    outcome text := 'end';
BEGIN
    SELECT n, hash INTO last_n, last_hash FROM {schema}.log ORDER BY n DESC LIMIT 1;
    IF pg_is_in_recovery() THEN
        outcome := 'standby';
    ELSIF (last_n = after AND last_hash = wanted) IS NOT TRUE THEN
        SELECT bool_or(n = after AND hash = wanted) AND count(*) = max(n) - after + 1, max(n),
               coalesce(string_agg(int4send(length(body)) || body, '' ORDER BY n) FILTER (WHERE n > after), '')
          INTO agrees, reached, bodies
          FROM (SELECT *, sum(length(body)) OVER (ORDER BY n ROWS UNBOUNDED PRECEDING) - length(body) AS before
                  FROM {schema}.log WHERE n >= after ORDER BY n LIMIT 2000) AS tail
         WHERE before < 2000000 OR n = after + 1;
        IF agrees THEN
            outcome := CASE WHEN reached < last_n THEN 'more' ELSE 'end' END;
        ELSE
            bodies := '';
            outcome := CASE WHEN (SELECT min(n) FROM {schema}.log) > after THEN 'cut' ELSE 'lost' END;
        END IF;
    END IF;
    RETURN concat_ws(' ', outcome, {schema}.clock_ms(), {schema}.identity(), encode(bodies, 'base64'));
END $$;

-- Appends `new_body` if `after` is the last row. Returns what became of it, the posts of others, and the tail.
--   new_posts   "topic arrival id body", with commas between them. Those of topic 0 are kept only if the row has lost.
--   topics      the locks that the row concerns. It is held back if one of `heeded` has a post that it does not answer.
--   rivals      a loser that finds more posts than this gets none, and leaves the next row to others.
-- The server logs a failed statement with its text, which has the values. So an append that has waited too long returns
-- as if nothing had been offered. For an `author` below 0, each error becomes the reply "failed SQLSTATE message".
CREATE OR REPLACE FUNCTION {schema}.exchange_1(
    after bigint, previous text, server text, from_ms bigint, to_ms bigint, new_hash text, new_body text,
    author bigint, answered bigint[], topics bigint[], heeded bigint[], new_posts text, rivals int) RETURNS text
LANGUAGE plpgsql SET enable_seqscan = off SET enable_bitmapscan = off SET plan_cache_mode = force_generic_plan
SET lock_timeout = 200 AS $$
DECLARE
    now_ms bigint := {schema}.clock_ms();
    fate text := 'beaten';
    tail text;
    posted text := '';
    posted_bytes bigint := 0;
    open_posts int := 0;
BEGIN -- revision {revision}
    IF server <> {schema}.identity() OR pg_is_in_recovery() THEN
        RETURN 'none  ' || {schema}.tail_1(after, previous);
    END IF;
    PERFORM FROM pg_subscription_rel WHERE srrelid = '{schema}.log'::regclass;
    IF FOUND THEN
        RETURN concat_ws(' ', 'none', '', 'standby', now_ms, server, '');
    ELSIF new_body = '' THEN
        fate := 'none';
    ELSIF now_ms NOT BETWEEN from_ms AND to_ms THEN
        fate := 'mistimed';
    ELSIF heeded <> '{}' THEN
        PERFORM FROM {schema}.posts WHERE topic = ANY (heeded) AND until_ms BETWEEN now_ms AND now_ms + 5000
            AND (topic <> 0 OR until_ms < now_ms + 1450) AND owner <> author AND id <> ALL (answered) LIMIT 1;
        fate := CASE WHEN FOUND THEN 'held' ELSE fate END;
    END IF;
    IF fate = 'beaten' THEN
        INSERT INTO {schema}.log SELECT after + 1, decode(new_hash, 'base64'), decode(new_body, 'base64')
          FROM {schema}.log WHERE n = after AND hash = decode(previous, 'base64') ON CONFLICT (n) DO NOTHING;
        IF FOUND THEN
            PERFORM FROM {schema}.log WHERE n = after;
            IF NOT FOUND THEN
                RAISE 'the log was cut meanwhile' USING ERRCODE = 'lock_not_available';
            END IF;
            IF current_setting('synchronous_commit') NOT IN ('on', 'remote_apply') THEN
                PERFORM set_config('synchronous_commit', 'on', true);
            END IF;
            IF answered <> '{}' THEN
                DELETE FROM {schema}.posts WHERE topic = ANY (topics || 0::bigint) AND until_ms >= now_ms AND id = ANY (answered);
            END IF;
            fate := 'won';
        END IF;
    END IF;
    IF fate <> 'won' THEN
        tail := {schema}.tail_1(after, previous);
        IF split_part(tail, ' ', 1) NOT IN ('end', 'more') THEN
            RETURN 'none  ' || tail;
        END IF;
    END IF;
    IF new_posts <> '' AND (fate NOT IN ('none', 'won') OR NOT starts_with(new_posts, '0 ')) THEN
        INSERT INTO {schema}.posts SELECT p[1]::bigint, now_ms + 1500, p[2]::bigint, author, p[3]::bigint, p[4]
          FROM unnest(string_to_array(new_posts, ',')) AS one, string_to_array(one, ' ') AS p
         WHERE p[1] <> '0' OR fate NOT IN ('none', 'won');
    END IF;
    IF new_body <> '' OR new_posts = '' THEN
        SELECT count(*) INTO open_posts FROM (SELECT FROM {schema}.posts WHERE topic = 0
            AND until_ms BETWEEN now_ms AND now_ms + 5000 AND owner <> author LIMIT rivals + 1) AS open;
    END IF;
    IF open_posts > rivals AND fate IN ('beaten', 'held') THEN
        RETURN concat_ws(' ', 'outnumbered', '', tail);
    ELSIF open_posts > 0 THEN
        -- A winner's answer leaves before the commit. It must fit into the socket, or a frozen client would hold up all.
        SELECT coalesce(string_agg(body, ',') FILTER (
                   WHERE upto <= 24000 OR fate <> 'won' AND upto - octet_length(body) < 2000000), ''), max(upto)
          INTO posted, posted_bytes
          FROM (SELECT body, sum(octet_length(body)) OVER (ORDER BY arrived_ms ROWS UNBOUNDED PRECEDING) AS upto
                  FROM {schema}.posts WHERE topic = 0 AND until_ms BETWEEN now_ms AND now_ms + 5000 AND owner <> author) AS open;
    END IF;
    IF fate = 'won' THEN
        RETURN concat_ws(' ', CASE WHEN posted_bytes > 24000 THEN 'crowded' ELSE fate END, posted,
            'end', {schema}.clock_ms(), server, '');
    END IF;
    IF topics <> '{}' THEN
        SELECT concat_ws(',', posted, string_agg(body, ',')) INTO posted FROM unnest(topics) AS wanted, LATERAL (
            SELECT body FROM {schema}.posts WHERE topic = wanted AND until_ms BETWEEN now_ms AND now_ms + 5000
               AND owner <> author ORDER BY arrived_ms, until_ms DESC LIMIT 12) AS first;
    END IF;
    RETURN concat_ws(' ', fate, posted, tail);
EXCEPTION WHEN OTHERS OR query_canceled THEN
    IF author < 0 THEN
        RETURN concat_ws(' ', 'failed', SQLSTATE, SQLERRM);
    ELSIF SQLSTATE <> '55P03' THEN
        RAISE;
    END IF;
    RETURN 'none  ' || {schema}.tail_1(after, previous);
END $$;
END IF;

-- A subscriber gets its rows from its publisher. A restore adds the primary key after the rows.
IF NOT EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = to_regclass('{schema}.log'))
        AND EXISTS (SELECT FROM pg_index WHERE indrelid = to_regclass('{schema}.log') AND indisprimary) THEN
    IF NOT EXISTS (SELECT FROM {schema}.log) AND NOT EXISTS (SELECT FROM {schema}.snapshots) THEN
        INSERT INTO {schema}.log VALUES (0, substr(sha256((random()::text || clock_timestamp()::text)::bytea), 1, 16), '');
        INSERT INTO {schema}.snapshots VALUES (0, 0, 0, {schema}.clock_ms(), '');
    ELSIF is_outdated AND may_replace THEN
        -- This marker leaves the second number as it was, so that an upgrade pauses no lock.
        INSERT INTO {schema}.pieces SELECT -1, (random() * 2e9)::int, (1::bigint << 62) + txid_current() + 1000003 * oid::bigint, ''
          FROM pg_database WHERE datname = current_database();
    END IF;
    -- Its `n` is above that of all snapshots, so no release deletes a marker.
    IF (is_new OR may_replace OR NOT is_outdated) AND NOT EXISTS (SELECT FROM {schema}.pieces WHERE id = -1) THEN
        INSERT INTO {schema}.pieces VALUES (-1, (random() * 2e9)::int, 1::bigint << 62, '');
    END IF;
END IF;
PERFORM set_config('role', former_role, true);
END $create$;
