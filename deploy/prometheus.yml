# Prometheus for the cluster of docker-compose.yml, in its profile `monitoring`.

global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files:
  - /etc/prometheus/prometheus-rules.yml

scrape_configs:
  - job_name: headcount
    static_configs:
      - targets: [coordinator:3001, c1:3000, c2:3000, c3:3000]
    # These run only if a profile starts them.
    dns_sd_configs:
      - names: [c4, c5, c6]
        type: A
        port: 3000
