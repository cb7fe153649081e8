-- Closes the month before %(end)s: a line is a month's measure now, minus what earlier closings billed for it.
-- The scans fill a temporary table, because an INSERT cannot have a parallel plan.
CREATE TEMPORARY TABLE measured (tenant, meter, model, month, total, count) ON COMMIT DROP AS
SELECT tenant, meter, model, month, total, count
FROM (
    SELECT tenant, model, month_of(time) AS month, sum(input_tokens) AS tokens, sum(cost) AS cost, count(*)
    FROM readings WHERE time < %(end)s GROUP BY 1, 2, 3
) AS by_model, LATERAL (VALUES ('input_tokens', tokens), ('cost', cost)) AS meters (meter, total)
UNION ALL
-- Grouping by user hashes, whereas count(DISTINCT user_id) would sort all readings.
SELECT tenant, 'input_tokens:distinct:user', '', month, count(user_id), sum(count)::bigint
FROM (
    SELECT tenant, user_id, month_of(time) AS month, count(*) FROM readings WHERE time < %(end)s GROUP BY 1, 2, 3
) AS by_user
GROUP BY tenant, month;

WITH billed AS (
    SELECT tenant, meter, model, month, sum(value) AS total, sum(count) AS count FROM invoice_lines GROUP BY 1, 2, 3, 4
), lines AS (
    SELECT tenant, meter, model, month,
        coalesce(measured.total, 0) - coalesce(billed.total, 0) AS value,
        coalesce(measured.count, 0) - coalesce(billed.count, 0) AS count,
        coalesce(measured.total, 0) AS period_total
    FROM measured FULL JOIN billed USING (tenant, meter, model, month)
)
INSERT INTO invoice_lines SELECT %(end)s, * FROM lines WHERE value <> 0 OR count <> 0
RETURNING tenant, meter, model, month, value, count, period_total
