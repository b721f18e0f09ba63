package meshagent

// Config holds the mesh's keys of an agent's config file.
type Config struct {
	// Labels holds the workload's labels, which policies select on; use `{}` if it has none. It cannot be combined with
	// LabelsFile. Default: none; without Labels or LabelsFile, no policies are served.
	Labels map[string]string `json:"labels,omitempty"`
	// LabelsFile is a file with the workload's labels, in the format in which the downward API writes metadata.labels:
	// one KEY="VALUE" per line. It is read every 2s, and a change applies once it has been read twice. Anyone who can
	// write it can change which policies apply. Default: none.
	LabelsFile string `json:"labelsFile,omitempty"`
	// Gateway names the Gateway whose proxy this workload is, for policies with targetRefs. It requires Labels or
	// LabelsFile. Default: the Gateway that the labels name, if any.
	Gateway *GatewayConfig `json:"gateway,omitempty"`
	// DenialsNamePolicies makes ext_authz responses reveal to a denied client which policy denied it. Default: false.
	DenialsNamePolicies bool `json:"denialsNamePolicies,omitempty"`
	// Node holds more keys of the agent's group node.
	Node NodeConfig `json:"node"`
	// Machine holds more keys of the agent's group machine.
	Machine MachineConfig `json:"machine"`
}

// NodeConfig holds the mesh's keys for node mode.
type NodeConfig struct {
	// CaptureInstaller is the socket of `chancery csi --capture-socket`. With it, injected pods can request their
	// capture rules on capture.sock, beside the agent's socket. It must be outside that directory.
	CaptureInstaller string `json:"captureInstaller,omitempty"`
}

// MachineConfig holds the mesh's keys for machine mode.
type MachineConfig struct {
	// MeshCluster is the entry of the server's mesh.clusters whose services and pods the machine's proxies call. It is
	// needed only if there are several. Default: the only one, or else none.
	MeshCluster string `json:"meshCluster,omitempty"`
}

// GatewayConfig identifies the gateway or waypoint that a workload implements.
type GatewayConfig struct {
	// Name is the name of the Gateway object, in the workload's namespace. Required.
	Name string `json:"name"`
	// Class is the name of its GatewayClass, for policies in the root namespace that target a class. Default: none;
	// such policies do not apply.
	Class string `json:"class,omitempty"`
	// Waypoint marks the gateway as a waypoint. Policies then apply if they target it, its class or one of its
	// services, and never by its labels. Default: false.
	Waypoint bool `json:"waypoint,omitempty"`
	// Services lists the services that a waypoint serves. Default: any in its own namespace if it has a waypoint's
	// labels, otherwise none.
	Services []GatewayServiceConfig `json:"services,omitempty"`
}

// GatewayServiceConfig is a service that a waypoint serves.
type GatewayServiceConfig struct {
	// Group is the object's API group, such as networking.istio.io. Default: empty, the group of Service.
	Group string `json:"group,omitempty"`
	// Kind is the object's kind, such as Service or ServiceEntry. Required.
	Kind string `json:"kind"`
	// Namespace is the object's namespace. Default: the workload's namespace.
	Namespace string `json:"namespace,omitempty"`
	// Name is the object's name. Required.
	Name string `json:"name"`
}
