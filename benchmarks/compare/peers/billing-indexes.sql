-- The key rejects a retry, and the second index alone answers a usage page. A closing scans the table.
ALTER TABLE readings ADD PRIMARY KEY (id, tenant);
CREATE INDEX ON readings (tenant, time) INCLUDE (input_tokens);
