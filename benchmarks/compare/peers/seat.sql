-- One spend under a limit of seats. Only a new user locks the tenant's count, so known users share their syncs.
\set tenant random(0, :tenants - 1)
\set user random(0, :users - 1)
\set id random(1000000000, 9000000000000000000)
\set model random(0, :models - 1)
\set region random(0, :regions - 1)
WITH seated AS (
    INSERT INTO seats VALUES (:tenant, :user) ON CONFLICT DO NOTHING RETURNING tenant
), counted AS (
    UPDATE seat_counts SET used = used + 1 FROM seated WHERE seat_counts.tenant = seated.tenant
)
INSERT INTO readings VALUES (:id, :tenant, :now, :tokens, 125, :model, :region, :user);
