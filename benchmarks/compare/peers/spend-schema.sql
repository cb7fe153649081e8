-- The tables of spend.sql, filled from readings.csv. The key of `readings` rejects a retry.
CREATE TABLE readings (
    id bigint, tenant int, time bigint, input_tokens bigint, cost bigint, model int, region int, user_id int
);
\copy readings FROM 'readings.csv' CSV
ALTER TABLE readings ADD PRIMARY KEY (tenant, id);

-- A user or model of -1 stands for all. The free space keeps an update within its page.
CREATE TABLE balances (tenant int, model int, user_id int, input_tokens bigint, PRIMARY KEY (tenant, model, user_id))
    WITH (fillfactor = 50);
INSERT INTO balances
    SELECT tenant, -1, -1, coalesce(sum(input_tokens), 0)
    FROM generate_series(0, :tenants - 1) AS tenant LEFT JOIN readings USING (tenant)
    GROUP BY tenant;
INSERT INTO balances
    SELECT 0, coalesce(model, -1), user_id, coalesce(sum(input_tokens), 0)
    FROM generate_series(0, :users - 1) AS user_id CROSS JOIN generate_series(0, :models - 1) AS model
        LEFT JOIN (SELECT * FROM readings WHERE tenant = 0) AS largest USING (user_id, model)
    GROUP BY GROUPING SETS ((user_id), (user_id, model))
    ORDER BY 2, 3;
