-- Returns the number of tenants whose count is not the size of their set.
local wrong = 0
for _, key in ipairs(redis.call('KEYS', 'items:*')) do
    local count = redis.call('HGET', 'counts', string.sub(key, 7))
    if redis.call('SCARD', key) ~= tonumber(count) then
        wrong = wrong + 1
    end
end
return wrong
