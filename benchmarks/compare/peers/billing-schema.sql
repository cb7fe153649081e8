-- The tables of benchmarks/usage/billing.py. Columns of fixed width come first, to avoid padding.
CREATE TABLE readings (
    time timestamptz NOT NULL,
    input_tokens int NOT NULL,
    cost numeric NOT NULL,
    tenant text NOT NULL,
    id text NOT NULL,
    model text,
    region text,
    user_id text,
    -- Tells the late readings of a closed month from the billed ones. Inserts omit it, so it comes last.
    posted xid8 NOT NULL DEFAULT pg_current_xact_id()
);

-- The counter rows of the monthly limits. The free space keeps an update within its page.
CREATE TABLE counters (tenant text, month timestamptz, input_tokens bigint NOT NULL, PRIMARY KEY (tenant, month))
    WITH (fillfactor = 50);

-- A line whose month ends before its closing is an adjustment. Distinct users have the model ''.
CREATE TABLE invoice_lines (
    closing timestamptz,
    tenant text,
    meter text,
    model text,
    month timestamptz,
    value numeric NOT NULL,
    count bigint NOT NULL,
    period_total numeric NOT NULL,
    PRIMARY KEY (closing, tenant, meter, model, month)
);

-- For closings with evidence: the billed readings as a compressed text for each tenant and day.
CREATE TABLE closings (closing timestamptz PRIMARY KEY, snapshot pg_snapshot NOT NULL);
CREATE TABLE evidence (
    closing timestamptz,
    tenant text,
    day timestamptz,
    count bigint NOT NULL,
    readings text COMPRESSION lz4 NOT NULL,
    PRIMARY KEY (closing, tenant, day)
);

-- The benchmark's months have 30 days. The planner inlines this function.
CREATE FUNCTION month_of(timestamptz) RETURNS timestamptz IMMUTABLE PARALLEL SAFE
    RETURN date_bin('30 days', $1, '2024-01-01Z');

-- Without these statistics, the planner expects a group for each reading, and sorts instead of hashing.
CREATE STATISTICS invoice_groups (ndistinct) ON tenant, model, user_id, month_of(time) FROM readings;
