# Two stock Envoys with mutual TLS. The client forwards port 8080 to the Service web, and accepts only an identity that
# may serve it. web enforces its AuthorizationPolicies. The response headers show both identities.
apiVersion: v1
kind: Namespace
metadata:
  name: demo
  labels: {pod-security.kubernetes.io/enforce: restricted}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: demo}
spec:
  selector: {app: web}
  ports: [{name: https, port: 8443}]
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: web, namespace: demo}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: web, namespace: demo}
data:
  web.yaml: |
    node: {id: web, cluster: demo}
    admin: {address: {socket_address: {address: 127.0.0.1, port_value: 9901}}}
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
      listeners:
      - address: {socket_address: {address: 0.0.0.0, port_value: 8443}}
        filter_chains:
        - name: http
          transport_socket:
            name: tls
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
              require_client_certificate: true
              disable_stateless_session_resumption: true # a resumed session would outlive its certificate
              disable_stateful_session_resumption: true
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
              - name: chancery.http.decode
                config_discovery:
                  config_source: *agent
                  type_urls: [type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua]
              - name: chancery.http.deny
                config_discovery:
                  config_source: *agent
                  type_urls: [type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC]
              - name: chancery.http.allow
                config_discovery:
                  config_source: *agent
                  type_urls: [type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC]
              - name: router
                typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}
---
apiVersion: v1
kind: Pod
metadata:
  name: web
  namespace: demo
  labels: {app: web, chancery.dev/proxy: envoy}
  annotations: {backup.velero.io/backup-volumes-excludes: chancery} # Velero cannot restore this volume
spec:
  serviceAccountName: web
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: 2
  securityContext: {runAsNonRoot: true, runAsUser: 1337, seccompProfile: {type: RuntimeDefault}}
  containers:
  - name: envoy
    image: envoyproxy/envoy:v1.40.2
    command: [envoy, --disable-hot-restart, --concurrency, "1", -c, /config/web.yaml]
    securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
    volumeMounts:
    - {name: config, mountPath: /config}
    - {name: chancery, mountPath: /run/chancery, readOnly: true}
  volumes:
  - {name: config, configMap: {name: web}}
  - {name: chancery, csi: {driver: csi.chancery.dev, readOnly: true}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: client, namespace: demo}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: client, namespace: demo}
data:
  client.yaml: |
    node: {id: client, cluster: demo}
    admin: {address: {socket_address: {address: 127.0.0.1, port_value: 9901}}}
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
      - name: web
        type: STRICT_DNS
        load_assignment:
          cluster_name: web
          endpoints:
          - lb_endpoints: [{endpoint: {address: {socket_address: {address: web.demo.svc, port_value: 8443}}}}]
        # A full handshake for each request makes renewals visible. Leave this and max_session_keys out in production.
        typed_extension_protocol_options:
          envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
            "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
            common_http_protocol_options: {max_requests_per_connection: 1}
            explicit_http_config: {http_protocol_options: {}}
        transport_socket:
          name: tls
          typed_config:
            "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
            max_session_keys: 0
            common_tls_context:
              tls_params: {tls_maximum_protocol_version: TLSv1_3} # Envoy's default rejects a server's P-384 key
              tls_certificate_sds_secret_configs:
              - name: default
                sds_config: &agent
                  api_config_source:
                    api_type: GRPC
                    grpc_services:
                    - envoy_grpc:
                        cluster_name: chancery_agent
                        retry_policy: {retry_back_off: {base_interval: 0.2s, max_interval: 2s}}
              validation_context_sds_secret_config: {name: "service:demo/web", sds_config: *agent}
      listeners:
      - address: {socket_address: {address: 0.0.0.0, port_value: 8080}}
        filter_chains:
        - name: http
          filters:
          - name: http
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
              stat_prefix: http
              normalize_path: true
              route_config:
                response_headers_to_add:
                - header: {key: x-server, value: "%UPSTREAM_PEER_URI_SAN%"}
                - header: {key: x-server-expires, value: "%UPSTREAM_PEER_CERT_V_END%"}
                virtual_hosts:
                - {name: all, domains: ["*"], routes: [{match: {prefix: /}, route: {cluster: web}}]}
              http_filters:
              - name: router
                typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}
---
apiVersion: v1
kind: Pod
metadata:
  name: client
  namespace: demo
  labels: {app: client}
  annotations: {backup.velero.io/backup-volumes-excludes: chancery} # Velero cannot restore this volume
spec:
  serviceAccountName: client
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: 2
  securityContext: {runAsNonRoot: true, runAsUser: 1337, seccompProfile: {type: RuntimeDefault}}
  containers:
  - name: envoy
    image: envoyproxy/envoy:v1.40.2
    command: [envoy, --disable-hot-restart, --concurrency, "1", -c, /config/client.yaml]
    securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
    volumeMounts:
    - {name: config, mountPath: /config}
    - {name: chancery, mountPath: /run/chancery, readOnly: true}
  volumes:
  - {name: config, configMap: {name: client}}
  - {name: chancery, csi: {driver: csi.chancery.dev, readOnly: true}}
