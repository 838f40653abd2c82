# Scrapes three members that run on this machine with --http 127.0.0.1:7481, 7482 and 7483.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [rules.yml]
scrape_configs:
  - job_name: streamdiff
    # With TLS, make a certificate by `streamdiff certs client DIR prometheus --role reader`, and add:
    # scheme: https
    # tls_config: {ca_file: ca.crt, cert_file: prometheus.crt, key_file: prometheus.key}
    static_configs:
      - targets: ["127.0.0.1:7481", "127.0.0.1:7482", "127.0.0.1:7483"]
