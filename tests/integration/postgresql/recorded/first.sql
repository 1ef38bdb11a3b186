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
CREATE FUNCTION tenure_recorded.exchange_1(after bigint, previous text, server text, from_ms bigint, to_ms bigint, new_hash text, new_body text, author bigint, answered bigint[], topics bigint[], heeded bigint[], new_posts text) RETURNS text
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
BEGIN
    IF server <> "tenure_recorded".identity() OR pg_is_in_recovery() THEN
        RETURN 'none  ' || "tenure_recorded".tail_1(after, previous);
    ELSIF new_body = '' THEN
        fate := 'none';
    ELSIF now_ms NOT BETWEEN from_ms AND to_ms THEN
        fate := 'mistimed';
    ELSIF heeded <> '{}' THEN
        PERFORM FROM "tenure_recorded".posts WHERE topic = ANY (heeded) AND until_ms BETWEEN now_ms AND now_ms + 5000
            AND owner <> author AND id <> ALL (answered) LIMIT 1;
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
    IF new_posts <> '' AND (fate IN ('beaten', 'mistimed') OR NOT starts_with(new_posts, '0 ')) THEN
        INSERT INTO "tenure_recorded".posts SELECT p[1]::bigint, now_ms + 1500, p[2]::bigint, author, p[3]::bigint, p[4]
          FROM unnest(string_to_array(new_posts, ',')) AS one, string_to_array(one, ' ') AS p
         WHERE p[1] <> '0' OR fate IN ('beaten', 'mistimed');
    END IF;
    -- A winner's answer leaves before the commit. It must fit into the socket, or a frozen client would hold up all others.
    PERFORM FROM "tenure_recorded".posts WHERE topic = 0 AND until_ms BETWEEN now_ms AND now_ms + 5000 AND owner <> author LIMIT 1;
    IF FOUND AND (new_body <> '' OR new_posts = '') THEN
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
INSERT INTO tenure_recorded.log VALUES (0, '\x752f9ca936d55866a679213ba36ae6d1', '\x');
INSERT INTO tenure_recorded.log VALUES (1, '\xf0844b43aeccd9b8999eb735e983ff31', '\x01000001a2b77071280000000000000000ffffffffffffffff03000000280006639c8f3a044000000000000000000006639c8f2b59c9000040046b310226548d73e30000000105000000010f');
INSERT INTO tenure_recorded.log VALUES (2, '\x20ec8766c446154f5c2daf01a81ce84f', '\x01000001a2b77071330000000000000000fffffffffffffffb020000000e3a9193b1534cc2e5002b4f4b0d0a010000013a010102b3e2c1bbab3403000c666c6167732f636f6c6f75720005677265656e03000a7072696365732f7465610001330300056279746573008002000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f202122232425262728292a2b2c2d2e2f303132333435363738393a3b3c3d3e3f404142434445464748494a4b4c4d4e4f505152535455565758595a5b5c5d5e5f606162636465666768696a6b6c6d6e6f707172737475767778797a7b7c7d7e7f808182838485868788898a8b8c8d8e8f909192939495969798999a9b9c9d9e9fa0a1a2a3a4a5a6a7a8a9aaabacadaeafb0b1b2b3b4b5b6b7b8b9babbbcbdbebfc0c1c2c3c4c5c6c7c8c9cacbcccdcecfd0d1d2d3d4d5d6d7d8d9dadbdcdddedfe0e1e2e3e4e5e6e7e8e9eaebecedeeeff0f1f2f3f4f5f6f7f8f9fafbfcfdfeff');
INSERT INTO tenure_recorded.log VALUES (3, '\xe0adabaef23569c8a78bca2260d2d99e', '\x01000001a2b770713e0000000000000000fffffffffffffffb020000000e7861e1739a17a9b8002b4f4b0d0a010000001b010102bee2c1bbab340300076c617374696e67bec296c58f900100');
INSERT INTO tenure_recorded.log VALUES (4, '\xcf8a727a67a0291ee40e2f517465f79d', '\x01000001a2b770753600000000000000000000000000000000040000000b01000003e8666c6167732f');
INSERT INTO tenure_recorded.log VALUES (5, '\x47a7ad643f485d495dece5f1632e502d', '\x01000001a2b77075370000000000000000fffffffffffffffd020000000d09fd3c4598d653e0003a310d0a0600000001010100000014010102b7eac1bbab34030005636f756e74000131');
INSERT INTO tenure_recorded.log VALUES (6, '\xbe9f1ea1e155eb696dac11e5dd98da0e', '\x01000001a2b7707e6a00000000000000000000000000000000040000000502000003e803000000280006639c8f6dce1000000000000000000006639c8f4d99c6000040046b310226548d73e300000001');
INSERT INTO tenure_recorded.log VALUES (7, '\x7ee07ec65c10c7d9a35e9d9db014fc16', '\x01000001a2b7708a3c0000000000000000000000000000000004000000050000000000040000000c01000003e87072696365732f');
INSERT INTO tenure_recorded.log VALUES (8, '\xa2f23ee5be6b01fd9660b0c14a7caa23', '\x01000001a2b7708a410000000000000000fffffffffffffffa040000000c02000003e87072696365732f');
INSERT INTO tenure_recorded.log VALUES (9, '\xe69042d9b4c609c6076dcc8e4d00f481', '\x01000001a2b7708eb50000000000000000ffffffffffffffff020000000e5a39e0f52f2aad7a002b4f4b0d0a040000000c00000000007072696365732f0100000019010102b59dc2bbab3403000a7072696365732f746561000134');
INSERT INTO tenure_recorded.log VALUES (10, '\xa1358557875a0eda7d5d2ebd56ea2ea8', '\x01000001a2b7708ebb0000000000000000fffffffffffffff20200000011794ea72aa002375800929cb7fbc8f39803010000003b010102bb9dc2bbab340310086c6f636b646f6f72b58197c58f90011f12ce6d8f9c630600b242fcc860430a00bb8e70b7a20100003839343040766d');
INSERT INTO tenure_recorded.log VALUES (11, '\x1d26eb03ccf1f6776daf86d84ae081ba', '\x01000001a2b7708ecc0000000000000000fffffffffffffffc020000000e5af78ffb9a4d0107002b4f4b0d0a0100000023010102cc9dc2bbab34030005746f6b656e001031373938333733393332363530303032');
INSERT INTO tenure_recorded.log VALUES (12, '\xe80b29892414991aea98a48da6c3f149', '\x01000001a2b7708ed90000000000000000fffffffffffffff9020000000d6bf4533132b66abe003a320d0a0100000014010102d99dc2bbab34030005636f756e74000132');
INSERT INTO tenure_recorded.pieces VALUES (4828882847253190097, 0, 5, '\x74656e757265444201c388e8f9c8f39803c388e8f9c8f39803b7eac1bbab340101c188e8f9c8f39803000562797465738002000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f202122232425262728292a2b2c2d2e2f303132333435363738393a3b3c3d3e3f404142434445464748494a4b4c4d4e4f505152535455565758595a5b5c5d5e5f606162636465666768696a6b6c6d6e6f707172737475767778797a7b7c7d7e7f808182838485868788898a8b8c8d8e8f909192939495969798999a9b9c9d9e9fa0a1a2a3a4a5a6a7a8a9aaabacadaeafb0b1b2b3b4b5b6b7b8b9babbbcbdbebfc0c1c2c3c4c5c6c7c8c9cacbcccdcecfd0d1d2d3d4d5d6d7d8d9dadbdcdddedfe0e1e2e3e4e5e6e7e8e9eaebecedeeeff0f1f2f3f4f5f6f7f8f9fafbfcfdfeff0101c388e8f9c8f398030005636f756e7401310101c188e8f9c8f39803000c666c6167732f636f6c6f757205677265656e0101c288e8f9c8f39803bec296c58f9001076c617374696e67000101c188e8f9c8f39803000a7072696365732f7465610133007045501da5ae7764');
INSERT INTO tenure_recorded.snapshots VALUES (0, 0, 0, 1798373929235, '\x');
INSERT INTO tenure_recorded.snapshots VALUES (5, 4828882847253190097, 1, 1798373930317, '\x01000001a2b77075370000000000000000fffffffffffffffd040000000b01000003e8666c6167732f03000000280006639c8f3a044000000000000000000006639c8f2b59c9000040046b310226548d73e30000000105000000010f060000000101');
ALTER TABLE ONLY tenure_recorded.log
    ADD CONSTRAINT log_pkey PRIMARY KEY (n);
ALTER TABLE ONLY tenure_recorded.pieces
    ADD CONSTRAINT pieces_pkey PRIMARY KEY (id, piece);
ALTER TABLE ONLY tenure_recorded.snapshots
    ADD CONSTRAINT snapshots_pkey PRIMARY KEY (n);
CREATE INDEX posts_topic_until_ms_idx ON tenure_recorded.posts USING btree (topic, until_ms);
CREATE INDEX posts_until_ms_idx ON tenure_recorded.posts USING btree (until_ms);
