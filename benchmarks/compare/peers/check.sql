-- The number of tenants whose count is not that of their items.
SELECT count(*) FROM counts FULL JOIN (SELECT tenant, count(*) AS n FROM items GROUP BY tenant) AS owned
    USING (tenant) WHERE counts.count IS DISTINCT FROM owned.n;
