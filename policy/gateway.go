package policy

// Labels on the pods of Gateway API proxies.
const (
	gatewayName  = "gateway.networking.k8s.io/gateway-name"
	gatewayClass = "gateway.networking.k8s.io/gateway-class-name"
	managedBy    = "gateway.istio.io/managed"
	waypoints    = "istio.io-mesh-controller"
)

// GatewayOf returns the Gateway whose proxy runs in a pod with these labels, or nil.
func GatewayOf(labels map[string]string) *Gateway {
	if labels[gatewayName] == "" {
		return nil
	}
	return &Gateway{Name: labels[gatewayName], Class: labels[gatewayClass], Waypoint: labels[managedBy] == waypoints}
}
