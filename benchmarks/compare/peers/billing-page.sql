-- A tenant's tokens on each day of a month. A range of the index for each day is faster than GROUP BY.
SELECT day, (
    SELECT coalesce(sum(input_tokens), 0) FROM readings
    WHERE tenant = %(tenant)s AND time >= day AND time < day + interval '24 hours'
)
FROM generate_series(%(start)s, %(end)s - interval '24 hours', '24 hours') AS day
