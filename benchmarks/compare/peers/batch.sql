-- A batch, for pgbench. Counts are changed in the order of tenants, so that no two batches wait for each other.
WITH drawn AS (
    SELECT 't' || floor(random() * :tenants), 'order-' || floor(random() * 1000000000000)
    FROM generate_series(1, :items)
), new AS (
    INSERT INTO items SELECT * FROM drawn ON CONFLICT DO NOTHING RETURNING tenant
)
INSERT INTO counts SELECT tenant, count(*) FROM new GROUP BY tenant ORDER BY tenant
ON CONFLICT (tenant) DO UPDATE SET count = counts.count + excluded.count;
