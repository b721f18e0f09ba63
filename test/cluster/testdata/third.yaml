# A pod that requests the SVIDs of deploy/examples/envoy.yaml besides its own.
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: third, namespace: demo}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: third, namespace: demo}
data:
  third.yaml: |
    node: {id: third, cluster: demo}
    admin: {address: {socket_address: {address: 0.0.0.0, port_value: 9901}}}
    static_resources:
      clusters:
      - name: chancery_agent
        typed_extension_protocol_options:
          envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
            "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
            explicit_http_config: {http2_protocol_options: {}}
        load_assignment:
          cluster_name: chancery_agent
          endpoints: [{lb_endpoints: [{endpoint: {address: {pipe: {path: /run/chancery/agent.sock}}}}]}]
      - name: as-web
        transport_socket:
          name: tls
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
            common_tls_context:
              tls_certificate_sds_secret_configs:
              - name: spiffe://cluster.local/ns/demo/sa/web
                sds_config:
                  initial_fetch_timeout: 1s
                  api_config_source: {api_type: GRPC, grpc_services: [{envoy_grpc: {cluster_name: chancery_agent}}]}
      - name: as-client
        transport_socket:
          name: tls
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
            common_tls_context:
              tls_certificate_sds_secret_configs:
              - name: spiffe://cluster.local/ns/demo/sa/client
                sds_config:
                  initial_fetch_timeout: 1s
                  api_config_source: {api_type: GRPC, grpc_services: [{envoy_grpc: {cluster_name: chancery_agent}}]}
      listeners:
      - address: {socket_address: {address: 0.0.0.0, port_value: 8443}}
        filter_chains:
        - name: http
          transport_socket:
            name: tls
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
              require_client_certificate: true
              common_tls_context:
                tls_certificate_sds_secret_configs:
                - name: default
                  sds_config: &agent
                    api_config_source:
                      api_type: GRPC
                      grpc_services:
                      - envoy_grpc:
                          cluster_name: chancery_agent
                          retry_policy: {retry_back_off: {base_interval: 0.2s, max_interval: 2s}}
                validation_context_sds_secret_config: {name: "ROOTCA", sds_config: *agent}
          filters:
          - name: http
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
              stat_prefix: http
              normalize_path: true
              route_config:
                response_headers_to_add:
                - header: {key: x-client, value: "%DOWNSTREAM_PEER_URI_SAN%"}
                - header: {key: x-client-expires, value: "%DOWNSTREAM_PEER_CERT_V_END%"}
                virtual_hosts:
                - {name: all, domains: ["*"], routes: [{match: {prefix: /}, direct_response: {status: 200}}]}
              http_filters:
              - name: router
                typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}
---
apiVersion: v1
kind: Pod
metadata: {name: third, namespace: demo, labels: {app: third}}
spec:
  serviceAccountName: third
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: 2
  securityContext: {runAsNonRoot: true, runAsUser: 1337, seccompProfile: {type: RuntimeDefault}}
  containers:
  - name: envoy
    image: images.test/envoy:1
    command: [envoy, --disable-hot-restart, --concurrency, "1", -c, /config/third.yaml]
    securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
    volumeMounts:
    - {name: config, mountPath: /config}
    - {name: chancery, mountPath: /run/chancery, readOnly: true}
  - name: cli
    image: images.test/chancery:1
    args: [svid, watch]
    securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
    volumeMounts: [{name: chancery, mountPath: /run/chancery}]
  - name: shell
    image: images.test/pause:1
    securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
    volumeMounts: [{name: chancery, mountPath: /run/chancery}]
  volumes:
  - {name: config, configMap: {name: third}}
  - {name: chancery, csi: {driver: csi.chancery.dev, readOnly: true}}
