# A whole cluster on one machine: RabbitMQ, a coordinator on 127.0.0.1:3000, three counters.
#
#   docker-compose build
#   docker-compose up
#
# With Prometheus on 127.0.0.1:9090 and Grafana on 127.0.0.1:3001:
#
#   docker-compose --profile monitoring up
#
# With six counters that share the items (decide that before the first start):
#
#   cp deploy/partitioned.env .env
#   docker-compose up
#
# docs/cluster/cluster.md shows how to use it and how to add a counter.

x-logging: &logging
  driver: json-file
  options:
    max-size: 10m
    max-file: "5"

x-node: &node
  image: headcount:local
  # No registry has this image: the service `secrets` builds it.
  pull_policy: never
  logging: *logging
  restart: unless-stopped
  # Longer than the node's own timeouts for draining requests and closing the store.
  stop_grace_period: 60s
  depends_on:
    secrets:
      condition: service_completed_successfully
    rabbitmq:
      condition: service_healthy

x-node-settings: &node-settings
  HEADCOUNT_LISTEN: 0.0.0.0:3000
  HEADCOUNT_AMQP_URL_FILE: /run/headcount/amqp-url
  HEADCOUNT_CLUSTER_SECRET_FILE: /run/headcount/cluster-secret
  HEADCOUNT_COUNTERS: ${HEADCOUNT_COUNTERS:-c1,c2,c3}
  HEADCOUNT_PARTITIONS: ${HEADCOUNT_PARTITIONS:-1}
  HEADCOUNT_REPLICAS: ${HEADCOUNT_REPLICAS:-3}

x-counter: &counter
  <<: *node
  command: [counter]

services:
  coordinator:
    <<: *node
    command: [coordinator]
    environment:
      <<: *node-settings
      HEADCOUNT_ADVERTISE_URL: http://coordinator:3000
      # For Prometheus, which needs no API key there. This port is not published.
      HEADCOUNT_PROBE_LISTEN: 0.0.0.0:3001
      # The port is published on this machine only. Before you change that, make API keys: docs/operating/security.md,
      # "Introduce API keys".
      HEADCOUNT_INSECURE: "true"
    ports:
      - 127.0.0.1:3000:3000
    volumes:
      - secrets:/run/headcount:ro

  c1:
    <<: *counter
    environment:
      <<: *node-settings
      HEADCOUNT_NAME: c1
      HEADCOUNT_DATA_DIR: /data
      HEADCOUNT_ADVERTISE_URL: http://c1:3000
    volumes:
      - secrets:/run/headcount:ro
      - c1:/data

  c2:
    <<: *counter
    environment:
      <<: *node-settings
      HEADCOUNT_NAME: c2
      HEADCOUNT_DATA_DIR: /data
      HEADCOUNT_ADVERTISE_URL: http://c2:3000
    volumes:
      - secrets:/run/headcount:ro
      - c2:/data

  c3:
    <<: *counter
    environment:
      <<: *node-settings
      HEADCOUNT_NAME: c3
      HEADCOUNT_DATA_DIR: /data
      HEADCOUNT_ADVERTISE_URL: http://c3:3000
    volumes:
      - secrets:/run/headcount:ro
      - c3:/data

  c4:
    <<: *counter
    profiles: [c4, partitioned, scaled]
    environment:
      <<: *node-settings
      HEADCOUNT_NAME: c4
      HEADCOUNT_DATA_DIR: /data
      HEADCOUNT_ADVERTISE_URL: http://c4:3000
    volumes:
      - secrets:/run/headcount:ro
      - c4:/data

  c5:
    <<: *counter
    profiles: [c5, partitioned, scaled]
    environment:
      <<: *node-settings
      HEADCOUNT_NAME: c5
      HEADCOUNT_DATA_DIR: /data
      HEADCOUNT_ADVERTISE_URL: http://c5:3000
    volumes:
      - secrets:/run/headcount:ro
      - c5:/data

  c6:
    <<: *counter
    profiles: [c6, partitioned]
    environment:
      <<: *node-settings
      HEADCOUNT_NAME: c6
      HEADCOUNT_DATA_DIR: /data
      HEADCOUNT_ADVERTISE_URL: http://c6:3000
    volumes:
      - secrets:/run/headcount:ro
      - c6:/data

  rabbitmq:
    image: docker.io/library/rabbitmq:4.3.6
    logging: *logging
    # The broker's data belong to a node of this name. Under another name it would start empty.
    hostname: rabbitmq
    restart: unless-stopped
    stop_grace_period: 60s
    environment:
      RABBITMQ_CONFIG_FILE: /run/broker/rabbitmq.conf
      # Erlang allocates a table with an entry for each file that may be open. On some hosts the limit is a billion, and
      # the table has gigabytes. `ulimits` would help too, but may not exceed the limit of the host.
      RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS: +Q 65536
    depends_on:
      secrets:
        condition: service_completed_successfully
    volumes:
      - broker-settings:/run/broker:ro
      - rabbitmq:/var/lib/rabbitmq
    healthcheck:
      # As root it could create Erlang's cookie before the broker does, which then can't read it.
      test: [CMD, gosu, rabbitmq, rabbitmq-diagnostics, --quiet, check_port_connectivity]
      interval: 10s
      timeout: 10s
      start_period: 60s
      retries: 6

  # Creates the cluster's secret and the broker's password on the first start, and ends. All others start after it, so
  # it is the service that builds their image.
  secrets:
    image: headcount:local
    build:
      context: .
      args:
        PROFILE: release
    restart: "no"
    user: "0:0"
    network_mode: none
    entrypoint: [/bin/sh, -c]
    command:
      - |
        set -e
        /bin/sh /usr/local/share/headcount/make-secrets.sh /run/headcount /run/broker rabbitmq:5672
        test -s /run/headcount/amqp-url || { echo 'no secrets were made; build the image again' >&2; exit 1; }
        chown -R 10001:10001 /run/headcount
    healthcheck:
      disable: true
    volumes:
      - secrets:/run/headcount
      - broker-settings:/run/broker

  # Only Prometheus and Grafana mount files of the checkout; `z` lets them read those under SELinux. An engine that cannot
  # see the checkout, such as a remote one, mounts empty directories instead, and Prometheus fails to start.
  prometheus:
    image: docker.io/prom/prometheus:v3.5.0
    profiles: [monitoring]
    logging: *logging
    restart: unless-stopped
    ports:
      - 127.0.0.1:9090:9090
    volumes:
      - ./deploy/prometheus.yml:/etc/prometheus/prometheus.yml:ro,z
      - ./deploy/prometheus-rules.yml:/etc/prometheus/prometheus-rules.yml:ro,z
      - prometheus:/prometheus

  # Everybody on this machine may look; nobody can sign in.
  grafana:
    image: docker.io/grafana/grafana:12.1.0
    profiles: [monitoring]
    logging: *logging
    restart: unless-stopped
    # Grafana itself would start with empty directories in place of its files, and show nothing.
    depends_on:
      - prometheus
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      # Without the form, the API would still take admin:admin.
      GF_AUTH_BASIC_ENABLED: "false"
      GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/headcount.json
    ports:
      - 127.0.0.1:3001:3000
    volumes:
      - ./deploy/grafana/datasource.yml:/etc/grafana/provisioning/datasources/headcount.yml:ro,z
      - ./deploy/grafana/dashboards.yml:/etc/grafana/provisioning/dashboards/headcount.yml:ro,z
      - ./deploy/grafana-dashboard.json:/etc/grafana/dashboards/headcount.json:ro,z

volumes:
  c1:
  c2:
  c3:
  c4:
  c5:
  c6:
  rabbitmq:
  prometheus:
  secrets:
  broker-settings:
