-- One store is one schema. No row is ever updated. This script may be run repeatedly, by several sessions at once.
-- A function's arguments and replies never change: its successor gets a new name, so that older releases go on working.
DO $create$
DECLARE
    outdated text;
BEGIN
PERFORM pg_advisory_xact_lock(hashtext('{name}'));
IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = '{name}') THEN
    CREATE SCHEMA {schema};
END IF;
IF EXISTS (SELECT FROM pg_tables WHERE schemaname = '{name}' AND tablename = 'log') THEN
    -- The first release appended without naming the key, so every append won until pg_restore had added that key.
    SELECT pg_get_functiondef(oid) INTO outdated FROM pg_proc
     WHERE oid = to_regproc('{schema}.exchange_1') AND strpos(prosrc, 'ON CONFLICT DO') > 0;
    IF FOUND THEN
        EXECUTE replace(outdated, 'ON CONFLICT DO', 'ON CONFLICT (n) DO');
    END IF;
    RETURN;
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

CREATE FUNCTION {schema}.identity() RETURNS text LANGUAGE sql AS $$
    SELECT (date_part('epoch', pg_postmaster_start_time()) * 1000000)::bigint::text || '/'
        || '{schema}.log'::regclass::oid::text
$$;

-- Returns the outcome, the clock, the identity, and the rows after a row, with spaces between them. Bytes are in base64.
CREATE FUNCTION {schema}.tail_1(after bigint, previous text) RETURNS text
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
        SELECT bool_or(n = after AND hash = wanted), max(n),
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
CREATE FUNCTION {schema}.exchange_1(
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
BEGIN
    IF server <> {schema}.identity() OR pg_is_in_recovery() THEN
        RETURN 'none  ' || {schema}.tail_1(after, previous);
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
            IF current_setting('synchronous_commit') IN ('off', 'local') THEN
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
            'end', {schema}.clock_ms(), {schema}.identity(), '');
    END IF;
    IF topics <> '{}' THEN
        SELECT concat_ws(',', posted, string_agg(body, ',')) INTO posted FROM unnest(topics) AS wanted, LATERAL (
            SELECT body FROM {schema}.posts WHERE topic = wanted AND until_ms BETWEEN now_ms AND now_ms + 5000
               AND owner <> author ORDER BY arrived_ms, until_ms DESC LIMIT 12) AS first;
    END IF;
    RETURN concat_ws(' ', fate, posted, tail);
END $$;

INSERT INTO {schema}.log VALUES (0, decode(md5(random()::text || clock_timestamp()::text), 'hex'), '');
INSERT INTO {schema}.snapshots VALUES (0, 0, 0, {schema}.clock_ms(), '');
END $create$;
