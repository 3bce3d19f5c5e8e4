# Scrapes three brokers and three coordinators that have http.listen set. The alerts and the dashboards expect these two job names.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: ottla-broker
    # The value of http.auth.token. Servers without a token need no authorization section.
    authorization:
      credentials_file: ottla-token
    static_configs:
      - targets: ["one.example:9180", "two.example:9180", "three.example:9180"]
  - job_name: ottla-coordinator
    authorization:
      credentials_file: ottla-token
    static_configs:
      - targets: ["one.example:9181", "two.example:9181", "three.example:9181"]
