-- The tables of spend.sql, filled from readings.csv. The key of `readings` rejects a retry.
CREATE TABLE readings (
    id bigint, tenant int, time bigint, input_tokens bigint, cost bigint, model int, region int, user_id int
);
\copy readings FROM 'readings.csv' CSV
ALTER TABLE readings ADD PRIMARY KEY (tenant, id);

-- An account is a user, or -1 for the whole tenant. The free space keeps an update within its page.
CREATE TABLE balances (tenant int, account int, input_tokens bigint, PRIMARY KEY (tenant, account))
    WITH (fillfactor = 50);
INSERT INTO balances SELECT tenant, -1, sum(input_tokens) FROM readings GROUP BY tenant;
INSERT INTO balances
    SELECT 0, account, coalesce(sum(input_tokens), 0)
    FROM generate_series(0, :users - 1) AS account LEFT JOIN readings ON tenant = 0 AND user_id = account
    GROUP BY account;
