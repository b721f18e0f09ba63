# What public charts and operators ask for, with their default values. Only issuerRef is changed: the test sets it.
#
# A case with `refused` must fail with that text. Any other must be issued with exactly `dns`, and with `commonName` or
# else the derived one. `says` must be in the request's message.
- name: kubebuilder # and the many operators that it has generated
  namespace: operator-system
  spec: {dnsNames: [webhook-service.operator-system.svc, webhook-service.operator-system.svc.cluster.local]}
  dns: [webhook-service.operator-system.svc, webhook-service.operator-system.svc.cluster.local]

- name: aws-load-balancer-controller
  namespace: kube-system
  spec: {dnsNames: [aws-load-balancer-webhook.kube-system.svc, aws-load-balancer-webhook.kube-system.svc.cluster.local]}
  dns: [aws-load-balancer-webhook.kube-system.svc, aws-load-balancer-webhook.kube-system.svc.cluster.local]

- name: opentelemetry-operator
  namespace: otel
  spec:
    dnsNames: [operator-webhook.otel.svc, operator-webhook.otel.svc.cluster.local]
    subject: {organizationalUnits: [opentelemetry-operator]}
  dns: [operator-webhook.otel.svc, operator-webhook.otel.svc.cluster.local]
  says: OU=opentelemetry-operator

- name: ingress-nginx
  namespace: ingress-nginx
  spec:
    duration: 8760h0m0s
    dnsNames: [controller-admission, controller-admission.ingress-nginx, controller-admission.ingress-nginx.svc]
    subject: {organizations: [ingress-nginx-admission]}
  dns: [controller-admission.ingress-nginx, controller-admission.ingress-nginx.svc]
  says: certManager.maxDuration is 90d

- name: metrics-server
  namespace: kube-system
  spec:
    commonName: metrics-server
    dnsNames: [metrics-server.kube-system, metrics-server.kube-system.svc, metrics-server.kube-system.svc.cluster.local]
    usages: [server auth, client auth]
    privateKey: {algorithm: RSA, size: 2048}
  dns: [metrics-server.kube-system, metrics-server.kube-system.svc, metrics-server.kube-system.svc.cluster.local]
  says: the common name "metrics-server"

- name: keda # its renewBefore exceeds the lifetime that it gets, which must not cause a loop
  namespace: keda
  spec:
    commonName: keda-operator
    dnsNames: &keda
    - keda-operator.keda
    - keda-operator.keda.svc
    - keda-operator.keda.svc.cluster.local
    - keda-operator-metrics-apiserver.keda
    - keda-operator-metrics-apiserver.keda.svc
    - keda-admission-webhooks.keda.svc
    usages: [server auth, client auth]
    duration: 8760h0m0s
    renewBefore: 5840h0m0s
  dns: *keda

- name: minio-tenant
  namespace: minio
  spec:
    dnsNames: &minio
    - "*.minio.svc.cluster.local"
    - "*.myminio.minio.svc.cluster.local"
    - "*.myminio-hl.minio.svc.cluster.local"
  dns: *minio

- name: cilium-hubble # needs a grant, which this namespace has
  namespace: kube-system
  spec: {commonName: "*.default.hubble-grpc.cilium.io", dnsNames: ["*.default.hubble-grpc.cilium.io"]}
  dns: ["*.default.hubble-grpc.cilium.io"]

- name: cloudnative-pg-server
  namespace: default
  spec:
    usages: [server auth]
    dnsNames: [pg-rw, pg-rw.default, pg-rw.default.svc, pg-ro, pg-ro.default, pg-ro.default.svc]
  dns: [pg-rw.default, pg-rw.default.svc, pg-ro.default, pg-ro.default.svc]
  says: '"pg-rw", "pg-ro"'

- name: cloudnative-pg-balancer # the sample also has a load balancer's host
  namespace: default
  spec: {usages: [server auth], dnsNames: [pg-lb.internal.example.net, pg-rw, pg-rw.default.svc]}
  refused: '"pg-lb.internal.example.net" is not a name of namespace default'

- name: cloudnative-pg-replica # this login would replicate from every cluster under the same root
  namespace: default
  spec: {usages: [client auth], commonName: streaming_replica}
  refused: set commonName to spiffe:chancery:certificate:default.cloudnative-pg-replica

- name: cloudnative-pg-mapped # the remedy, with a map in pg_ident
  namespace: default
  spec: {usages: [client auth], commonName: "spiffe:chancery:certificate:default.cloudnative-pg-mapped"}

- name: barman-cloud-plugin # a bare name alone would be valid for that Service in every namespace
  namespace: cnpg-system
  spec: {commonName: barman-cloud, dnsNames: [barman-cloud], usages: [server auth], renewBefore: 360h}
  refused: add barman-cloud.cnpg-system.svc to dnsNames

- name: strimzi-broker # good for a listener, but without the subject that makes a broker a superuser
  namespace: kafka
  spec:
    duration: 8760h
    renewBefore: 720h
    subject: {organizations: [io.strimzi]}
    commonName: my-cluster-kafka
    dnsNames: &kafka
    - my-cluster-kafka-bootstrap.kafka
    - my-cluster-kafka-bootstrap.kafka.svc.cluster.local
    - my-cluster-pool-0.my-cluster-kafka-brokers.kafka.svc
  dns: *kafka
  says: O=io.strimzi

- name: strimzi-operator # the superuser of every Kafka under the same root
  namespace: kafka
  spec: {subject: {organizations: [io.strimzi]}, commonName: cluster-operator}
  refused: '"cluster-operator" may be another''s login'

- name: cockroachdb-node # the login node controls every CockroachDB under the same root
  namespace: roach
  spec:
    commonName: node
    subject: {organizations: [Cockroach]}
    usages: [digital signature, key encipherment, server auth, client auth]
    dnsNames: [localhost, 127.0.0.1, db-public, db-public.roach, db-public.roach.svc.cluster.local, "*.db", "*.db.roach",
      "*.db.roach.svc.cluster.local"]
  refused: '"node" may be another''s login'

- name: kube-prometheus-stack-root # the chart omits it once it is given an issuerRef
  namespace: monitoring
  spec: {isCA: true, commonName: ca.webhook.kube-prometheus-stack, duration: 43800h0m0s}
  refused: isCA is set
