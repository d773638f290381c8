-- What the sync process calls. Each call is one transaction, so that a frozen process holds no lock.
-- The queue's size changes faster than its statistics, so the functions that read it fix their plans.

-- The first version of this script had these.
DROP PROCEDURE IF EXISTS portcullis.drop_relation(text);
DROP FUNCTION IF EXISTS portcullis.bind_tenant, portcullis.queue_undecided, portcullis.undecided,
  portcullis.record_drift, portcullis.recheck_limited(text[], text[]),
  portcullis.differences(uuid, boolean, text[]), portcullis.summary(uuid, boolean, text[], text[]),
  portcullis.repair(uuid, timestamptz, boolean, boolean, text[]);

CREATE OR REPLACE FUNCTION portcullis.require_version(needed integer) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
  IF portcullis.sql_version() <> needed THEN
    RAISE 'the installed SQL has version %, and this release needs %: %', portcullis.sql_version(), needed,
      CASE WHEN portcullis.sql_version() > needed THEN 'upgrade this program, or to go back, ' ELSE '' END
      || 'run `portcullis sync init`';
  END IF;
END $$;

-- Returns the state for a new session, or NULL while another has the lease.
CREATE OR REPLACE FUNCTION portcullis.begin_session(of_tenant text, preempt boolean) RETURNS jsonb
LANGUAGE plpgsql AS $$
DECLARE
  state portcullis.sync_state;
  session uuid := gen_random_uuid();
BEGIN
  -- A restore of the data adds its rows to those of the migration.
  DELETE FROM portcullis.lease WHERE holder > (SELECT holder FROM portcullis.lease ORDER BY holder LIMIT 1);
  PERFORM portcullis.require_tenant(of_tenant);
  UPDATE portcullis.lease SET holder = session, until = clock_timestamp() + '5s' WHERE preempt OR until < clock_timestamp();
  IF NOT FOUND THEN
    RETURN NULL;
  END IF;
  DELETE FROM portcullis.sync_state WHERE installation <> (SELECT installation FROM portcullis.sync_state ORDER BY step DESC LIMIT 1);
  -- Logical replication leaves a sequence behind.
  PERFORM setval('portcullis.change_ids', max(abs(id))) FROM portcullis.changes
  HAVING max(abs(id)) > (SELECT last_value - (NOT is_called)::integer FROM portcullis.change_ids);
  state := portcullis.state();
  IF split_part(state.database_identity, '/', 1) NOT IN ('', split_part(portcullis.database_identity(), '/', 1))
      OR split_part(state.database_identity, '/', 2) NOT IN ('', split_part(portcullis.database_identity(), '/', 2)) THEN
    PERFORM portcullis.require_repair('the database was copied, or its data was restored from a dump. Give a copy a tenant of its '
      'own with `portcullis sync init --rebind`. If it replaces the original'
      || CASE WHEN portcullis.is_capturing() THEN '' ELSE ', enable the triggers with `portcullis sync init`, and then' END);
  ELSIF NOT portcullis.is_capturing() THEN
    PERFORM portcullis.require_repair('the triggers were disabled; after `portcullis sync init` has enabled them');
  ELSIF state.database_identity <> portcullis.database_identity() THEN
    PERFORM portcullis.require_repair('the triggers were disabled for a time, or the table was created again');
  END IF;
  UPDATE portcullis.sync_state
  SET holder = session, watched_at = NULL, database_identity = portcullis.database_identity(), server_started = portcullis.server_started()
  RETURNING * INTO STRICT state;
  RETURN to_jsonb(state) || jsonb_build_object(
    'relations', ARRAY(SELECT name FROM portcullis.relations),
    'new_relations', ARRAY(SELECT name FROM portcullis.relations WHERE is_new));
END $$;

CREATE OR REPLACE FUNCTION portcullis.require_tenant(given text) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
  bound text := (SELECT tenant FROM portcullis.sync_state ORDER BY step DESC LIMIT 1);
BEGIN
  IF bound <> given THEN
    RAISE 'the database feeds tenant `%`, not `%`. If it is a copy, such as staging, point it at `%` with '
      '`portcullis sync init --rebind`: a copy must never feed the tenant of its original', bound, given, given;
  END IF;
END $$;

-- Forgets the tenant's history. The suppressed rows stay so.
CREATE OR REPLACE FUNCTION portcullis.rebind(given text, of_cluster text) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
  earlier portcullis.sync_state := portcullis.state();
BEGIN
  IF EXISTS (SELECT FROM portcullis.sync_state WHERE tenant = given AND coalesce(cluster, of_cluster) = of_cluster) THEN
    RAISE 'the database already feeds tenant `%`: give `--rebind` another tenant or cluster', given;
  ELSIF portcullis.is_active(earlier) AND earlier.needs_repair IS NULL THEN
    RAISE 'a process is feeding tenant `%` from this database, so it seems to be no copy: check `--database`, or stop `sync run` first',
      earlier.tenant;
  END IF;
  DELETE FROM portcullis.sync_state;
  INSERT INTO portcullis.sync_state (tenant, cluster, impacts) VALUES (given, of_cluster, '');
  PERFORM portcullis.require_repair(concat('the database was pointed at another tenant', ' than `' || earlier.tenant || '`'));
END $$;

-- Begins every transaction in which a session changes something.
CREATE OR REPLACE FUNCTION portcullis.advance(session uuid, from_step bigint, to_step bigint) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
  UPDATE portcullis.sync_state SET step = to_step
  WHERE installation = (SELECT installation FROM portcullis.state()) AND holder = session AND step = from_step
    AND database_identity = portcullis.database_identity() AND server_started = portcullis.server_started();
  IF NOT FOUND THEN
    RAISE 'another process has taken over, or the database has changed';
  END IF;
END $$;

CREATE OR REPLACE FUNCTION portcullis.require_repair(reason text) RETURNS void
LANGUAGE sql AS $$
  UPDATE portcullis.sync_state
  SET needs_repair = coalesce(needs_repair, reason || ': run `portcullis sync repair`'), comparison = NULL;
$$;

-- After a new schema or lock, entries that only gave access may be bans.
CREATE OR REPLACE FUNCTION portcullis.reclassify(given text) RETURNS void
LANGUAGE sql AS $$
  UPDATE portcullis.changes SET queue = 'changed', refusal = NULL
  WHERE queue IN ('gives', 'refused') AND (SELECT impacts <> given FROM portcullis.sync_state);
  UPDATE portcullis.sync_state SET impacts = given;
$$;

-- Has the entries of some relations examined again, because a lock may have come to cover their containers.
CREATE OR REPLACE FUNCTION portcullis.reexamine(names text[]) RETURNS void
LANGUAGE sql AS $$
  UPDATE portcullis.changes SET queue = 'changed', refusal = NULL
  WHERE queue IN ('gives', 'refused') AND split_part(resource, ':', 1) || '#' || relation = ANY (names);
$$;

-- Returns entries with their current rows, up to `size` of them or 32 MiB.
CREATE OR REPLACE FUNCTION portcullis.entries(queues text[], after bigint, size integer, OUT items json[], OUT is_full boolean)
LANGUAGE plpgsql STABLE AS $$
DECLARE
  item json;
  bytes bigint := 0;
BEGIN
  items := '{}';
  is_full := false;
  FOR item IN
    SELECT json_build_array(c.queue, c.id, c.resource, c.relation, c.subject, (
      SELECT json_build_array(r.caveat, r.context::text, r.expires_ms, EXISTS (
        SELECT FROM portcullis.drift d
        WHERE (d.resource, d.relation, d.subject) = (c.resource, c.relation, c.subject) AND d.suppressed OFFSET 0))
      FROM portcullis.desired r WHERE (r.resource, r.relation, r.subject) = (c.resource, c.relation, c.subject)),
      c.moved_to IS NOT NULL AND EXISTS (
        SELECT FROM portcullis.drift d
        WHERE (d.resource, d.relation, d.subject) = (c.resource, c.relation, c.subject) AND d.suppressed OFFSET 0))
    FROM unnest(queues) name,
      LATERAL (SELECT * FROM portcullis.changes WHERE queue = name AND id > after ORDER BY id LIMIT size) c
  LOOP
    items := array_append(items, item);
    bytes := bytes + pg_column_size(item);
    is_full := cardinality(items) = size OR bytes >= 32 << 20;
    EXIT WHEN is_full;
  END LOOP;
END $$;

-- Reads a batch in one snapshot, or returns NULL if there is nothing to do. `retry_after` is an id, if a retry is due.
CREATE OR REPLACE FUNCTION portcullis.read_batch(taking text[], giving text[], retry_after bigint, size integer) RETURNS json
LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_bitmapscan = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
  first CONSTANT bigint := -9223372036854775807;
  state portcullis.sync_state;
  entries json[];
  refused json[] := '{}';
  gives json[] := '{}';
  middle json[] := '{}';
  middle_max integer;
  is_partial boolean;
  more_refused boolean := false;
  more_gives boolean;
  more_middle boolean;
BEGIN
  state := portcullis.state();
  -- No write has room for 200,000 updates.
  middle_max := CASE WHEN state.may_split THEN size ELSE 200000 END;
  SELECT * INTO entries, is_partial FROM portcullis.entries('changed'::text || taking, first, size);
  IF NOT is_partial THEN
    IF coalesce(state.needs_repair, state.blocked) IS NULL THEN
      giving := 'gives'::text || giving;
      IF retry_after IS NOT NULL THEN
        SELECT * INTO refused, more_refused FROM portcullis.entries('{refused}', retry_after, size);
      END IF;
    END IF;
    SELECT * INTO gives, more_gives FROM portcullis.entries(giving, first, size);
    IF cardinality(entries) + cardinality(refused) + cardinality(gives) = 0 AND NOT state.is_partial
        AND (state.blocked IS NULL OR retry_after IS NULL) THEN
      RETURN NULL;
    END IF;
    IF state.needs_repair IS NULL THEN
      SELECT * INTO middle, more_middle FROM portcullis.entries('{middle}', first, middle_max);
    END IF;
  END IF;
  RETURN json_build_object(
    'entries', entries || middle || gives || refused,
    'more_refused', more_refused,
    'unread', CASE
      WHEN is_partial THEN 'anything'
      WHEN more_middle THEN 'middle'
      WHEN more_gives THEN 'insertions'
    END,
    'needs_repair', state.needs_repair IS NOT NULL,
    'may_split', state.may_split);
END $$;

-- Deletes entries whose rows the tenant now has, or moves them to the queue `target`.
CREATE OR REPLACE FUNCTION portcullis.settle(source text, ids bigint[], target text, why text) RETURNS void
LANGUAGE plpgsql
SET enable_seqscan = off SET enable_bitmapscan = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
  done portcullis.changes;
  passed text[];
BEGIN
  -- A row that has moved twice must still be found from its first key, whose entry may stay.
  IF target IS NULL AND EXISTS (SELECT FROM portcullis.changes WHERE moved_to IS NOT NULL) THEN
    FOR done IN SELECT * FROM portcullis.changes WHERE queue = source AND id = ANY (ids) ORDER BY id LOOP
      CONTINUE WHEN done.moved_to IS NULL;
      passed := ARRAY[done.resource, done.relation];
      UPDATE portcullis.changes SET moved_to = done.moved_to
      WHERE moved_to IS NOT NULL AND moved_to = passed AND subject = done.subject AND id < done.id;
    END LOOP;
  END IF;
  IF target IS NOT NULL THEN
    UPDATE portcullis.changes SET queue = target, refusal = why
    WHERE queue = source AND id = ANY (ids) AND (queue, refusal) IS DISTINCT FROM (target, why);
  ELSIF NOT EXISTS (SELECT FROM portcullis.drift) AND NOT EXISTS (SELECT FROM portcullis.changes WHERE refusal IS NOT NULL) THEN
    DELETE FROM portcullis.changes WHERE queue = source AND id = ANY (ids);
  ELSE
    FOR done IN DELETE FROM portcullis.changes WHERE queue = source AND id = ANY (ids) RETURNING * LOOP
      WITH refused AS (
        DELETE FROM portcullis.changes
        WHERE (resource, relation, subject) = (done.resource, done.relation, done.subject) AND refusal IS NOT NULL
        RETURNING id, ticket
      )
      INSERT INTO portcullis.suppressed_writes (resource, relation, subject, ticket)
      SELECT resource, relation, subject, ended.ticket
      FROM portcullis.drift, (SELECT id, ticket FROM refused UNION ALL SELECT done.id, done.ticket) ended
      WHERE (resource, relation, subject) = (done.resource, done.relation, done.subject) AND suppressed AND ended.id > 0
      ON CONFLICT DO NOTHING;
      DELETE FROM portcullis.drift
      WHERE (resource, relation, subject) = (done.resource, done.relation, done.subject) AND NOT (suppressed AND EXISTS (
        SELECT FROM portcullis.desired r
        WHERE (r.resource, r.relation, r.subject) = (done.resource, done.relation, done.subject)));
    END LOOP;
  END IF;
END $$;

-- Records that another writer has 'deleted' a relationship, 'limited' it by a caveat or an expiry, or 'written' it without either.
-- Only the last ends a suppression. `gives` says whether a row of the relation may give access.
CREATE OR REPLACE FUNCTION portcullis.note_drift(key text[], action text, why text, gives boolean, deactivated boolean) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
  suppresses boolean := false;
BEGIN
  IF action = 'deleted' OR (action = 'limited' AND NOT gives) THEN
    -- This restores a ban, and undoes a write of any other row that was in flight.
    INSERT INTO portcullis.changes (id, queue, resource, relation, subject)
    SELECT -nextval('portcullis.change_ids'), 'changed', resource, relation, subject
    FROM portcullis.desired WHERE (resource, relation, subject) = (key[1], key[2], key[3]);
    suppresses := gives AND (FOUND OR EXISTS (
      SELECT FROM portcullis.changes WHERE (resource, relation, subject) = (key[1], key[2], key[3]) AND moved_to IS NOT NULL));
    IF action = 'deleted' AND NOT suppresses THEN
      DELETE FROM portcullis.drift WHERE (resource, relation, subject) = (key[1], key[2], key[3]);
      RETURN;
    END IF;
  END IF;
  INSERT INTO portcullis.drift (resource, relation, subject, suppressed, reason, comparison, is_deactivated)
  VALUES (key[1], key[2], key[3], suppresses, why, (portcullis.state()).comparison, deactivated)
  ON CONFLICT (resource, relation, subject)
  DO UPDATE SET suppressed = excluded.suppressed, reason = why, comparison = excluded.comparison
  WHERE action = 'written' OR NOT drift.suppressed;
END $$;

-- Suppresses the rows to which suppressed ones have moved, unless their relation is among those that only ban.
CREATE OR REPLACE FUNCTION portcullis.follow_moves(banning text[]) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
  move portcullis.changes;
  origin portcullis.drift;
BEGIN
  FOR move IN SELECT * FROM portcullis.changes WHERE moved_to IS NOT NULL ORDER BY id LOOP
    SELECT * INTO origin FROM portcullis.drift
    WHERE (resource, relation, subject) = (move.resource, move.relation, move.subject) AND suppressed;
    CONTINUE WHEN NOT FOUND;
    UPDATE portcullis.changes SET moved_to = NULL WHERE (queue, id) = (move.queue, move.id);
    CONTINUE WHEN split_part(move.moved_to[1], ':', 1) || '#' || move.moved_to[2] = ANY (banning);
    -- An earlier move away from the destination was that of another row.
    UPDATE portcullis.changes SET moved_to = NULL
    WHERE (resource, relation, subject) = (move.moved_to[1], move.moved_to[2], move.subject) AND moved_to IS NOT NULL AND id < move.id;
    PERFORM portcullis.note_drift(move.moved_to || move.subject, 'deleted', origin.reason, true, origin.is_deactivated);
  END LOOP;
END $$;

-- A relationship that another writer limited may have become a pure ban since, which is written again.
CREATE OR REPLACE FUNCTION portcullis.recheck_limited(banning text[]) RETURNS bigint
LANGUAGE sql AS $$
  SELECT count(portcullis.note_drift(ARRAY[resource, relation, subject], 'limited', reason, false, is_deactivated))
  FROM portcullis.drift
  WHERE NOT suppressed AND reason LIKE 'it was limited %' AND split_part(resource, ':', 1) || '#' || relation = ANY (banning);
$$;

CREATE OR REPLACE FUNCTION portcullis.status() RETURNS json
LANGUAGE sql STABLE AS $$
  WITH state AS (
    SELECT *, coalesce(needs_repair, blocked) AS restriction, portcullis.is_active(s) AS active FROM portcullis.state() s
  ), bans AS (
    SELECT format('%s#%s@%s', resource, relation, subject) AS relationship, reason FROM portcullis.missing_bans() LIMIT 20
  ), entries AS NOT MATERIALIZED (
    SELECT c.*, coalesce(refusal, CASE WHEN queue IN ('middle', 'gives') THEN restriction END) AS reason
    FROM portcullis.changes c, state
  )
  SELECT json_build_object(
    'state', CASE
      WHEN needs_repair IS NOT NULL THEN 'needs_repair' WHEN NOT active THEN 'stopped'
      WHEN held > 0 OR EXISTS (SELECT FROM bans) THEN 'held' ELSE 'ok'
    END,
    'reason', coalesce(restriction, (SELECT format('`%s`: %s', relationship, reason) FROM bans LIMIT 1)),
    'tenant', tenant,
    'active', active,
    'relations', ARRAY(SELECT name FROM portcullis.relations ORDER BY name),
    'queued', queued,
    'held', held,
    'oldestSeconds', greatest(extract(epoch FROM now() - oldest), 0),
    'drift', (SELECT count(*) FROM portcullis.drift WHERE NOT suppressed),
    'suppressed', (SELECT count(*) FROM portcullis.drift WHERE suppressed),
    'heldRows', ARRAY(
      SELECT json_build_object('relationship', format('%s#%s@%s', resource, relation, subject), 'reason', reason)
      FROM (SELECT * FROM entries WHERE held > 0 AND reason IS NOT NULL ORDER BY refusal IS NULL, id LIMIT 20) listed)
      || ARRAY(SELECT to_json(bans) FROM bans))
  FROM state, (
    SELECT count(*) AS queued, count(reason) AS held, min(queued_at) FILTER (WHERE reason IS NULL) AS oldest FROM entries
  ) counts;
$$;

-- The tenant's relationships, while a repair compares them with the table.
CREATE TABLE IF NOT EXISTS portcullis.compared (
  comparison uuid NOT NULL,
  resource text COLLATE "C" NOT NULL,
  relation text COLLATE "C" NOT NULL,
  subject text COLLATE "C" NOT NULL,
  caveat text,
  context jsonb,
  expires_ms bigint
);
ALTER TABLE portcullis.compared REPLICA IDENTITY FULL;
-- A subscriber would read the whole table for each deleted row.
DO $$
BEGIN
  ALTER TABLE portcullis.compared SET UNLOGGED;
EXCEPTION WHEN object_not_in_prerequisite_state THEN
  RAISE WARNING 'remove `portcullis.compared` from its publication, which does not need it';
END $$;

-- Rows that seem `expired` are sent too, because only the cluster's clock may end a ban. After a day, both clocks agree on that.
CREATE OR REPLACE FUNCTION portcullis.differences(id uuid, revive boolean)
RETURNS TABLE (resource text, relation text, subject text, action text)
LANGUAGE sql STABLE SET enable_nestloop = off AS $$
  SELECT resource, relation, subject, CASE
    WHEN r.resource IS NULL THEN 'delete'
    WHEN d.suppressed AND (NOT revive OR d.is_deactivated) THEN CASE WHEN t.resource IS NULL THEN 'suppressed' ELSE 'delete' END
    WHEN t.resource IS NOT NULL THEN 'change'
    WHEN r.expires_ms < extract(epoch FROM now()) * 1000 THEN 'expired'
    ELSE 'add'
  END
  FROM portcullis.desired r
  FULL JOIN (SELECT * FROM portcullis.compared WHERE comparison = id) t USING (resource, relation, subject)
  LEFT JOIN portcullis.drift d USING (resource, relation, subject)
  WHERE d.suppressed OR (
    (r.resource, r.caveat, r.context, r.expires_ms) IS DISTINCT FROM (t.resource, t.caveat, t.context, t.expires_ms)
    AND (t.resource IS NULL AND r.expires_ms < extract(epoch FROM now() - interval '1 day') * 1000) IS NOT TRUE);
$$;

-- Lists every difference that may lift a ban, and the first 100 others of each action.
CREATE OR REPLACE FUNCTION portcullis.summary(id uuid, revive boolean, taking text[]) RETURNS json
LANGUAGE sql STABLE SET enable_nestloop = off AS $$
  WITH found AS (
    SELECT resource, relation, subject, CASE WHEN action = 'suppressed' AND b.reason IS NOT NULL THEN 'undecided' ELSE action END AS action,
      (action IN ('delete', 'change') OR b.reason IS NOT NULL) AND split_part(resource, ':', 1) || '#' || relation = ANY (taking) AS may_lift
    FROM portcullis.differences(id, revive) LEFT JOIN portcullis.missing_bans() b USING (resource, relation, subject)
  )
  SELECT json_build_object(
    'add', count(*) FILTER (WHERE action = 'add'),
    'change', count(*) FILTER (WHERE action = 'change'),
    'delete', count(*) FILTER (WHERE action = 'delete'),
    'suppressed', count(*) FILTER (WHERE action = 'suppressed'),
    'undecided', count(*) FILTER (WHERE action = 'undecided'),
    'examples', ARRAY(
      SELECT json_build_object('action', action, 'relationship', format('%s#%s@%s', resource, relation, subject))
      FROM unnest('{undecided,delete,change,add,suppressed}'::text[]) kind,
        LATERAL (
          (SELECT * FROM found WHERE action = kind AND may_lift ORDER BY 1, 2, 3)
          UNION ALL (SELECT * FROM found WHERE action = kind AND NOT may_lift ORDER BY 1, 2, 3 LIMIT 100)
        ) listed))
  FROM found;
$$;

-- Queues the differences. Whatever has changed since the comparison is in the queue, or has been through it.
CREATE OR REPLACE FUNCTION portcullis.repair(compared_as uuid, compared_on timestamptz, revive boolean, split boolean) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO portcullis.changes (id, queue, resource, relation, subject)
  SELECT -nextval('portcullis.change_ids'), coalesce(name, 'changed'), resource, relation, subject
  FROM portcullis.differences(compared_as, revive)
  LEFT JOIN portcullis.relations ON action IN ('add', 'expired') AND name = split_part(resource, ':', 1) || '#' || relation
  WHERE action <> 'suppressed';
  -- A batch that was read before this transaction must not be settled after it.
  UPDATE portcullis.sync_state
  SET needs_repair = NULL, blocked = NULL, is_partial = true, may_split = split, comparison = NULL, holder = NULL
  WHERE comparison = compared_as AND compared_on = portcullis.server_started();
  IF NOT FOUND THEN
    RAISE 'the comparison is out of date, so nothing was changed: run `portcullis sync repair` again';
  END IF;
  DELETE FROM portcullis.drift
  WHERE (NOT suppressed OR (revive AND NOT is_deactivated)) AND comparison IS DISTINCT FROM compared_as;
  UPDATE portcullis.changes SET queue = 'gives', refusal = NULL WHERE queue = 'refused';
  UPDATE portcullis.relations SET is_new = false WHERE is_new AND subjects IS DISTINCT FROM '{}';
END $$;

-- Gives up a relation, and changes nothing in the tenant. Its rows go with it if the caller says so, or if `run` has refused it.
CREATE OR REPLACE PROCEDURE portcullis.drop_relation(dropped text, keep_relationships boolean DEFAULT false) LANGUAGE plpgsql AS $$
DECLARE
  owned portcullis.relations;
BEGIN
  LOCK TABLE portcullis.relationships IN EXCLUSIVE MODE;
  -- A running process starts again, and so reads the relations.
  UPDATE portcullis.sync_state SET holder = NULL, watched_at = NULL, comparison = NULL;
  DELETE FROM portcullis.relations WHERE name = dropped RETURNING * INTO owned;
  IF NOT FOUND THEN
    RAISE '`%` cannot be dropped, because it is not synchronised: `portcullis sync status` lists the relations', dropped;
  ELSIF (NOT owned.is_new AND EXISTS (SELECT FROM portcullis.changes WHERE split_part(resource, ':', 1) || '#' || relation = dropped))
      OR ((keep_relationships OR (owned.is_new AND owned.subjects IS NOT NULL AND (portcullis.state()).needs_repair IS NOT NULL)) IS NOT TRUE
        AND EXISTS (SELECT FROM portcullis.desired WHERE split_part(resource, ':', 1) || '#' || relation = dropped)) THEN
    RAISE '`%` cannot be dropped while it has rows or queued changes: delete its rows, and call `portcullis.wait` first. To hand its '
      'relationships to another writer, such as SCIM, pass `keep_relationships => true` instead of deleting the rows', dropped;
  END IF;
  -- These deletions must not be sent, because they would remove another writer's relationships.
  DELETE FROM portcullis.desired WHERE split_part(resource, ':', 1) || '#' || relation = dropped;
  DELETE FROM portcullis.changes WHERE split_part(resource, ':', 1) || '#' || relation = dropped;
  DELETE FROM portcullis.drift WHERE split_part(resource, ':', 1) || '#' || relation = dropped;
END $$;
