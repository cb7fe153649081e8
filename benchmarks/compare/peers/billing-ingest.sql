-- Moves a batch from the session's table `batch`, which COPY has filled. Only new readings raise the counters.
-- The counters are locked last and in one order, so concurrent batches wait briefly and cannot deadlock.
WITH inserted AS (
    INSERT INTO readings
    SELECT to_timestamp(time), input_tokens, cost, tenant, id, model, region, user_id FROM batch
    -- Neighbouring inserts into the index by time are cheaper.
    ORDER BY tenant, time
    ON CONFLICT DO NOTHING
    RETURNING tenant, time, input_tokens
)
INSERT INTO counters
SELECT tenant, month_of(time), sum(input_tokens) FROM inserted GROUP BY 1, 2 ORDER BY 1, 2
ON CONFLICT (tenant, month) DO UPDATE SET input_tokens = counters.input_tokens + excluded.input_tokens
