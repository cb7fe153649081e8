-- One spend: raises a balance if the amount fits, and only then inserts the reading.
\set tenant random(0, :tenants - 1)
\set user random(0, :users - 1)
\set id random(1000000000, 9000000000000000000)
\set model random(0, :models - 1)
\set region random(0, :regions - 1)
\set limited_user case when :per_user then :user else -1 end
\set limited_model case when :per_model then :model else -1 end
WITH admitted AS (
    UPDATE balances SET input_tokens = input_tokens + :tokens
    WHERE tenant = :tenant AND user_id = :limited_user AND model = :limited_model AND input_tokens + :tokens <= :max
    RETURNING tenant
)
INSERT INTO readings SELECT :id, tenant, :now, :tokens, 125, :model, :region, :user FROM admitted;
