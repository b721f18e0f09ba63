# Further Services for the pods of web in apps.yaml.
apiVersion: v1
kind: List
items:
- apiVersion: v1
  kind: Service
  metadata: {name: web-tcp}
  spec: {selector: {app: web}, ports: [{name: tcp, port: 80, targetPort: 8081}]}
- apiVersion: v1
  kind: Service
  metadata: {name: same-zone}
  spec: {selector: {app: web}, ports: [{name: http, port: 80, targetPort: 8080}], trafficDistribution: PreferSameZone}
- apiVersion: v1
  kind: Service
  metadata: {name: same-node}
  spec: {selector: {app: web}, ports: [{name: http, port: 80, targetPort: 8080}], trafficDistribution: PreferSameNode}
