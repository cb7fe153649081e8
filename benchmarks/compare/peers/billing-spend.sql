-- One spend: raises the counter if the amount fits, and only then inserts the reading.
-- A retry violates the key of `readings`, which undoes the raise.
WITH admitted AS (
    INSERT INTO counters
    SELECT %(tenant)s, month_of(%(time)s), %(tokens)s WHERE %(tokens)s <= %(max)s
    ON CONFLICT (tenant, month) DO UPDATE SET input_tokens = counters.input_tokens + excluded.input_tokens
        WHERE counters.input_tokens + excluded.input_tokens <= %(max)s
    RETURNING tenant
)
INSERT INTO readings
SELECT %(time)s, %(tokens)s, %(cost)s, tenant, %(id)s, %(model)s, %(region)s, %(user)s FROM admitted
