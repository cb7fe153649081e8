-- Keeps each reading that the closing before %(end)s newly bills. It runs in that closing's snapshot.
-- A reading is new if its month was not closed, or if the previous closing's snapshot did not include it.
WITH previous AS (
    SELECT closing, snapshot FROM closings ORDER BY closing DESC LIMIT 1
)
INSERT INTO evidence
SELECT %(end)s, tenant, date_bin('1 day', time, '2024-01-01Z'), count(*),
    string_agg(concat_ws(E'\t', id, time, input_tokens, cost, model, region, user_id), E'\n')
FROM readings
WHERE time < %(end)s AND (
    time >= coalesce((SELECT closing FROM previous), '-infinity')
    OR NOT pg_visible_in_snapshot(posted, (SELECT snapshot FROM previous))
)
GROUP BY 2, 3;

INSERT INTO closings VALUES (%(end)s, pg_current_snapshot())
