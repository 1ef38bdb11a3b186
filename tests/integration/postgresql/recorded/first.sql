SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
CREATE SCHEMA tenure_recorded;
CREATE FUNCTION tenure_recorded.clock_ms() RETURNS bigint
    LANGUAGE sql
    AS $$
    SELECT floor(date_part('epoch', clock_timestamp()) * 1000)::bigint
$$;
CREATE FUNCTION tenure_recorded.exchange_1(after bigint, previous text, server text, from_ms bigint, to_ms bigint, new_hash text, new_body text, author bigint, answered bigint[], topics bigint[], heeded bigint[], new_posts text, rivals integer) RETURNS text
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET enable_bitmapscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    SET lock_timeout TO '200'
    AS $$
DECLARE
    now_ms bigint := "tenure_recorded".clock_ms();
    fate text := 'beaten';
    tail text;
    posted text := '';
    posted_bytes bigint := 0;
    open_posts int := 0;
BEGIN
    IF server <> "tenure_recorded".identity() OR pg_is_in_recovery() THEN
        RETURN 'none  ' || "tenure_recorded".tail_1(after, previous);
    ELSIF new_body = '' THEN
        fate := 'none';
    ELSIF now_ms NOT BETWEEN from_ms AND to_ms THEN
        fate := 'mistimed';
    ELSIF heeded <> '{}' THEN
        PERFORM FROM "tenure_recorded".posts WHERE topic = ANY (heeded) AND until_ms BETWEEN now_ms AND now_ms + 5000
            AND (topic <> 0 OR until_ms < now_ms + 1450) AND owner <> author AND id <> ALL (answered) LIMIT 1;
        fate := CASE WHEN FOUND THEN 'held' ELSE fate END;
    END IF;
    IF fate = 'beaten' THEN
        INSERT INTO "tenure_recorded".log SELECT after + 1, decode(new_hash, 'base64'), decode(new_body, 'base64')
          FROM "tenure_recorded".log WHERE n = after AND hash = decode(previous, 'base64') ON CONFLICT DO NOTHING;
        IF FOUND THEN
            PERFORM FROM "tenure_recorded".log WHERE n = after;
            IF NOT FOUND THEN
                RAISE 'the log was cut meanwhile' USING ERRCODE = 'lock_not_available';
            END IF;
            IF current_setting('synchronous_commit') IN ('off', 'local') THEN
                PERFORM set_config('synchronous_commit', 'on', true);
            END IF;
            IF answered <> '{}' THEN
                DELETE FROM "tenure_recorded".posts WHERE topic = ANY (topics || 0::bigint) AND until_ms >= now_ms AND id = ANY (answered);
            END IF;
            fate := 'won';
        END IF;
    END IF;
    IF fate <> 'won' THEN
        tail := "tenure_recorded".tail_1(after, previous);
        IF split_part(tail, ' ', 1) NOT IN ('end', 'more') THEN
            RETURN 'none  ' || tail;
        END IF;
    END IF;
    IF new_posts <> '' AND (fate NOT IN ('none', 'won') OR NOT starts_with(new_posts, '0 ')) THEN
        INSERT INTO "tenure_recorded".posts SELECT p[1]::bigint, now_ms + 1500, p[2]::bigint, author, p[3]::bigint, p[4]
          FROM unnest(string_to_array(new_posts, ',')) AS one, string_to_array(one, ' ') AS p
         WHERE p[1] <> '0' OR fate NOT IN ('none', 'won');
    END IF;
    IF new_body <> '' OR new_posts = '' THEN
        SELECT count(*) INTO open_posts FROM (SELECT FROM "tenure_recorded".posts WHERE topic = 0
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
                  FROM "tenure_recorded".posts WHERE topic = 0 AND until_ms BETWEEN now_ms AND now_ms + 5000 AND owner <> author) AS open;
    END IF;
    IF fate = 'won' THEN
        RETURN concat_ws(' ', CASE WHEN posted_bytes > 24000 THEN 'crowded' ELSE fate END, posted,
            'end', "tenure_recorded".clock_ms(), "tenure_recorded".identity(), '');
    END IF;
    IF topics <> '{}' THEN
        SELECT concat_ws(',', posted, string_agg(body, ',')) INTO posted FROM unnest(topics) AS wanted, LATERAL (
            SELECT body FROM "tenure_recorded".posts WHERE topic = wanted AND until_ms BETWEEN now_ms AND now_ms + 5000
               AND owner <> author ORDER BY arrived_ms, until_ms DESC LIMIT 12) AS first;
    END IF;
    RETURN concat_ws(' ', fate, posted, tail);
END $$;
CREATE FUNCTION tenure_recorded.identity() RETURNS text
    LANGUAGE sql
    AS $$
    SELECT (date_part('epoch', pg_postmaster_start_time()) * 1000000)::bigint::text || '/'
        || '"tenure_recorded".log'::regclass::oid::text
$$;
CREATE FUNCTION tenure_recorded.tail_1(after bigint, previous text) RETURNS text
    LANGUAGE plpgsql
    SET enable_seqscan TO 'off'
    SET plan_cache_mode TO 'force_generic_plan'
    AS $$
DECLARE
    wanted bytea := decode(previous, 'base64');
    last_n bigint;
    last_hash bytea;
    agrees bool;
    reached bigint;
    bodies bytea := '';
    outcome text := 'end';
BEGIN
    SELECT n, hash INTO last_n, last_hash FROM "tenure_recorded".log ORDER BY n DESC LIMIT 1;
    IF pg_is_in_recovery() THEN
        outcome := 'standby';
    ELSIF (last_n = after AND last_hash = wanted) IS NOT TRUE THEN
        SELECT bool_or(n = after AND hash = wanted), max(n),
               coalesce(string_agg(int4send(length(body)) || body, '' ORDER BY n) FILTER (WHERE n > after), '')
          INTO agrees, reached, bodies
          FROM (SELECT *, sum(length(body)) OVER (ORDER BY n ROWS UNBOUNDED PRECEDING) - length(body) AS before
                  FROM "tenure_recorded".log WHERE n >= after ORDER BY n LIMIT 2000) AS tail
         WHERE before < 2000000 OR n = after + 1;
        IF agrees THEN
            outcome := CASE WHEN reached < last_n THEN 'more' ELSE 'end' END;
        ELSE
            bodies := '';
            outcome := CASE WHEN (SELECT min(n) FROM "tenure_recorded".log) > after THEN 'cut' ELSE 'lost' END;
        END IF;
    END IF;
    RETURN concat_ws(' ', outcome, "tenure_recorded".clock_ms(), "tenure_recorded".identity(), encode(bodies, 'base64'));
END $$;
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE tenure_recorded.log (
    n bigint NOT NULL,
    hash bytea NOT NULL,
    body bytea NOT NULL
);
CREATE TABLE tenure_recorded.pieces (
    id bigint NOT NULL,
    piece integer NOT NULL,
    n bigint NOT NULL,
    body bytea NOT NULL
);
ALTER TABLE ONLY tenure_recorded.pieces ALTER COLUMN body SET STORAGE EXTERNAL;
CREATE UNLOGGED TABLE tenure_recorded.posts (
    topic bigint NOT NULL,
    until_ms bigint NOT NULL,
    arrived_ms bigint NOT NULL,
    owner bigint NOT NULL,
    id bigint NOT NULL,
    body text NOT NULL
);
CREATE TABLE tenure_recorded.snapshots (
    n bigint NOT NULL,
    id bigint NOT NULL,
    pieces integer NOT NULL,
    made_ms bigint NOT NULL,
    summary bytea NOT NULL
);
INSERT INTO tenure_recorded.log VALUES (0, '\xc732bc5cedf0f1416d67a55e0e23d3c5', '\x');
INSERT INTO tenure_recorded.log VALUES (1, '\x7e0c31969dc6b9bd10a9ac6f1b34d2d6', '\x01000001a2b7802f650000000000000000ffffffffffffffff03000000280006639cccb9228800000000000000000006639cccb084c3000040046b31062ec5ce7e990000000105000000010f');
INSERT INTO tenure_recorded.log VALUES (2, '\x986797bfba51050f467f36dd4e5f98b3', '\x01000001a2b7802f6c0000000000000000fffffffffffffffd020000000e717bc9d9f7a206d0002b4f4b0d0a010000013a010102ecde80bcab3403000c666c6167732f636f6c6f75720005677265656e03000a7072696365732f7465610001330300056279746573008002000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f202122232425262728292a2b2c2d2e2f303132333435363738393a3b3c3d3e3f404142434445464748494a4b4c4d4e4f505152535455565758595a5b5c5d5e5f606162636465666768696a6b6c6d6e6f707172737475767778797a7b7c7d7e7f808182838485868788898a8b8c8d8e8f909192939495969798999a9b9c9d9e9fa0a1a2a3a4a5a6a7a8a9aaabacadaeafb0b1b2b3b4b5b6b7b8b9babbbcbdbebfc0c1c2c3c4c5c6c7c8c9cacbcccdcecfd0d1d2d3d4d5d6d7d8d9dadbdcdddedfe0e1e2e3e4e5e6e7e8e9eaebecedeeeff0f1f2f3f4f5f6f7f8f9fafbfcfdfeff');
INSERT INTO tenure_recorded.log VALUES (3, '\xd3aabba4825d8fd86617586ab85c08c8', '\x01000001a2b7802f710000000000000000fffffffffffffffe020000000e1b4581e908edd071002b4f4b0d0a010000001b010102f1de80bcab340300076c617374696e67f1bed5c58f900100');
INSERT INTO tenure_recorded.log VALUES (4, '\x39e9807c57e118bcad30598ef5dce55f', '\x01000001a2b780336700000000000000000000000000000000040000000b01000003e8666c6167732f');
INSERT INTO tenure_recorded.log VALUES (5, '\xded345de191993be6e0e4e93d88ad162', '\x01000001a2b780336a0000000000000000fffffffffffffffb020000000d1d7d09e5d16e2e3e003a310d0a0600000001010100000014010102eae680bcab34030005636f756e74000131');
INSERT INTO tenure_recorded.log VALUES (6, '\x8b21469af420f403615c6908a5672694', '\x01000001a2b7803d760000000000000000ffffffffffffffff040000000502000003e803000000280006639cccf014f000000000000000000006639ccccbfe61000040046b31062ec5ce7e9900000001');
INSERT INTO tenure_recorded.log VALUES (7, '\xd11810ad64c057c355d3368cfc64ab5b', '\x01000001a2b780494f0000000000000000ffffffffffffffff04000000050000000000040000000c01000003e87072696365732f');
INSERT INTO tenure_recorded.log VALUES (8, '\xd23b53d6a3cd609f987088cbeaf58b33', '\x01000001a2b78049540000000000000000fffffffffffffffe040000000c02000003e87072696365732f');
INSERT INTO tenure_recorded.log VALUES (9, '\xfde2e1576624b7b8ce142654047523d1', '\x01000001a2b7804dc000000000000000000000000000000000020000000e5e252e1bf2ba0130002b4f4b0d0a040000000c00000000007072696365732f0100000019010102c09b81bcab3403000a7072696365732f746561000134');
INSERT INTO tenure_recorded.log VALUES (10, '\xb17a7464a4a095a93980dfc4dbb6242b', '\x01000001a2b7804dc30000000000000000ffffffffffffffff02000000114030b47e137b0bb900f2a9c0e7ccf39803010000003b010102c39b81bcab340310086c6f636b646f6f72b7ffd5c58f90011ff214f0cc9c630600218b960e45d8bd38c34d80b7a20100003736393140766d');
INSERT INTO tenure_recorded.log VALUES (11, '\xa2d97265e4c2efb4503a8cb3d390b9ac', '\x01000001a2b7804dc70000000000000000ffffffffffffffff020000000e064b4a5cf3e5da74002b4f4b0d0a0100000023010102c79b81bcab34030005746f6b656e001031373938333734393634353938303032');
INSERT INTO tenure_recorded.log VALUES (12, '\xbcc677b7949cba2358d1832d15790951', '\x01000001a2b7804dcb0000000000000000ffffffffffffffff020000000d16cdc52f549e53db003a320d0a0100000014010102cb9b81bcab34030005636f756e74000132');
INSERT INTO tenure_recorded.pieces VALUES (7166073199235874852, 0, 5, '\x74656e7572654442018bc5e4e5ccf398038bc5e4e5ccf39803eae680bcab34010189c5e4e5ccf39803000562797465738002000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f202122232425262728292a2b2c2d2e2f303132333435363738393a3b3c3d3e3f404142434445464748494a4b4c4d4e4f505152535455565758595a5b5c5d5e5f606162636465666768696a6b6c6d6e6f707172737475767778797a7b7c7d7e7f808182838485868788898a8b8c8d8e8f909192939495969798999a9b9c9d9e9fa0a1a2a3a4a5a6a7a8a9aaabacadaeafb0b1b2b3b4b5b6b7b8b9babbbcbdbebfc0c1c2c3c4c5c6c7c8c9cacbcccdcecfd0d1d2d3d4d5d6d7d8d9dadbdcdddedfe0e1e2e3e4e5e6e7e8e9eaebecedeeeff0f1f2f3f4f5f6f7f8f9fafbfcfdfeff01018bc5e4e5ccf398030005636f756e740131010189c5e4e5ccf39803000c666c6167732f636f6c6f757205677265656e01018ac5e4e5ccf39803f1bed5c58f9001076c617374696e6700010189c5e4e5ccf39803000a7072696365732f74656101330007e7bf9b0afc3b29');
INSERT INTO tenure_recorded.snapshots VALUES (0, 0, 0, 1798374960989, '\x');
INSERT INTO tenure_recorded.snapshots VALUES (5, 7166073199235874852, 1, 1798374962044, '\x01000001a2b780336a0000000000000000fffffffffffffffb040000000b01000003e8666c6167732f03000000280006639cccb9228800000000000000000006639cccb084c3000040046b31062ec5ce7e990000000105000000010f060000000101');
ALTER TABLE ONLY tenure_recorded.log
    ADD CONSTRAINT log_pkey PRIMARY KEY (n);
ALTER TABLE ONLY tenure_recorded.pieces
    ADD CONSTRAINT pieces_pkey PRIMARY KEY (id, piece);
ALTER TABLE ONLY tenure_recorded.snapshots
    ADD CONSTRAINT snapshots_pkey PRIMARY KEY (n);
CREATE INDEX posts_topic_until_ms_idx ON tenure_recorded.posts USING btree (topic, until_ms);
CREATE INDEX posts_until_ms_idx ON tenure_recorded.posts USING btree (until_ms);
