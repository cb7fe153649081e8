-- What PostgreSQL keeps: each item once, and the counts.
CREATE TABLE IF NOT EXISTS items (tenant text, id text, PRIMARY KEY (tenant, id));
CREATE TABLE IF NOT EXISTS counts (tenant text PRIMARY KEY, count bigint NOT NULL);
