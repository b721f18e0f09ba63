# Envoy with the configuration that the guide's Gateway and BackendTLSPolicy stand for. The test replaces the words in
# capitals from those. Envoy reads the files again when the kubelet replaces them.
apiVersion: v1
kind: List
items:
- apiVersion: v1
  kind: ConfigMap
  metadata: {name: gateway, namespace: edge}
  data:
    listener.yaml: |
      resources:
      - "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret
        name: listener
        tls_certificate:
          certificate_chain: {filename: /tls/tls.crt}
          private_key: {filename: /tls/tls.key}
          watched_directory: {path: /tls}
    backend.yaml: |
      resources:
      - "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret
        name: backend
        validation_context:
          trusted_ca: {filename: /roots/ca.crt}
          watched_directory: {path: /roots}
          match_typed_subject_alt_names: [{san_type: DNS, matcher: {exact: BACKEND_NAME}}]
    envoy.yaml: |
      node: {id: gateway, cluster: gateway}
      static_resources:
        listeners:
        - address: {socket_address: {address: 0.0.0.0, port_value: 8443}}
          filter_chains:
          - transport_socket:
              name: tls
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
                common_tls_context:
                  tls_certificate_sds_secret_configs:
                  - {name: listener, sds_config: {path_config_source: {path: /config/listener.yaml}}}
            filters:
            - name: http
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: gateway
                route_config:
                  virtual_hosts:
                  - name: all
                    domains: ["*"]
                    routes:
                    - {match: {prefix: /impostor}, route: {cluster: impostor}}
                    - {match: {prefix: /}, route: {cluster: web}}
                http_filters:
                - name: router
                  typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}
        clusters:
        - name: web
          load_assignment:
            cluster_name: web
            endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: WEB_IP, port_value: 443}}}}]}]
          transport_socket: &verified
            name: tls
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
              sni: BACKEND_NAME
              common_tls_context:
                validation_context_sds_secret_config:
                  {name: backend, sds_config: {path_config_source: {path: /config/backend.yaml}}}
        - name: impostor # has a valid certificate of another namespace
          load_assignment:
            cluster_name: impostor
            endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: OTHER_IP, port_value: 443}}}}]}]
          transport_socket: *verified
- apiVersion: v1
  kind: Service
  metadata: {name: gateway, namespace: edge}
  spec: {selector: {app: gateway}, ports: [{port: 443, targetPort: 8443}]}
- apiVersion: v1
  kind: Pod
  metadata: {name: gateway, namespace: edge, labels: {app: gateway}}
  spec:
    volumes:
    - {name: config, configMap: {name: gateway}}
    - {name: tls, secret: {secretName: LISTENER_SECRET}}
    - {name: roots, configMap: {name: ROOTS_MAP}}
    containers:
    - name: envoy
      image: images.test/envoy:1
      args: [-c, /config/envoy.yaml, --concurrency, "1", --disable-hot-restart, -l, warning]
      volumeMounts:
      - {name: config, mountPath: /config}
      - {name: tls, mountPath: /tls}
      - {name: roots, mountPath: /roots}
- apiVersion: v1
  kind: Pod
  metadata: {name: visitor, namespace: shop}
  spec:
    volumes: [{name: tls, secret: {secretName: client-tls}}, {name: results, hostPath: {path: /results}}]
    containers:
    - name: honest
      image: images.test/secrets:1
      args: [call, gateway, "https://gateway.edge.svc.cluster.local."]
      env: &host [{name: SERVER_NAME, value: LISTENER_NAME}]
      volumeMounts: &mounts [{name: tls, mountPath: /tls}, {name: results, mountPath: /results}]
    - name: misled
      image: images.test/secrets:1
      args: [call, impostor, "https://gateway.edge.svc.cluster.local./impostor"]
      env: *host
      volumeMounts: *mounts
