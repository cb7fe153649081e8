-- The tables of seat.sql, filled from the table `readings` of spend-schema.sql.
CREATE TABLE seats AS SELECT DISTINCT tenant, user_id FROM readings;
ALTER TABLE seats ADD PRIMARY KEY (tenant, user_id);

-- A seat above the limit violates the check, which undoes the whole spend.
CREATE TABLE seat_counts (tenant int PRIMARY KEY, used bigint, allowed bigint, CHECK (used <= allowed))
    WITH (fillfactor = 50);
INSERT INTO seat_counts SELECT tenant, count(*), :max FROM seats GROUP BY tenant;
