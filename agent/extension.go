package agent

import (
	"context"
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/closures"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
)

// Extension adds a layer to an agent. It returns its config keys, all unset. An agent takes a list of extensions, and
// works with an empty one.
type Extension func() ExtensionConfig

// ExtensionConfig is a pointer to a struct with json tags, whose keys the agent's config file may have.
type ExtensionConfig interface {
	// Uses tells the agent's own checks about the extension's keys and files. Defaults are not set yet.
	Uses(*Config) KeyUses
	// Parse validates the keys, after the agent has set its defaults and parsed its mode.
	Parse(*Settings) (Opener, error)
	// SkipUnreadable is for Check, after Parse has failed to read a file. It reports the failure to c, as one of the
	// host, and changes the keys so that Parse needs no file. It returns false if the keys name no file.
	SkipUnreadable(c *config.Check) bool
}

// KeyUses describes the keys and files of an extension.
type KeyUses struct {
	SidecarOnly    []ModeKey // keys that node mode and machine mode reject
	Inputs         []Input
	Private        []*string // paths that pods must not reach; the agent makes them absolute
	BundleSuffixes []string  // of the files that the extension writes beside the bundle file
	NodeDirs       []string  // subdirectories of node.stateDir, which the agent creates
}

// ModeKey is a key that some modes reject if it is set.
type ModeKey struct {
	Name            string
	Set             bool
	WhyNotOnMachine string
}

// Input is a key that names a file to read. The agent makes the path absolute.
type Input struct {
	Key  string
	Path *string
}

// Opener builds an extension's parts for one run of an agent. It must not yet ask the host about callers or pods.
type Opener func(Host) (*Parts, error)

// Host is what an agent offers to its extensions.
type Host struct {
	Settings *Settings
	Embedded bool // the agent shares its process; see Embed
	Logger   *slog.Logger
	Metrics  prometheus.Registerer
	Closures *closures.Tracker // the revoked peers, whose connections must be closed

	// Attest identifies a caller of the socket, and returns the source of what it may see.
	Attest func(context.Context, socket.Peer) (sds.Source, error)
	// UnlessRevoked returns a source whose views are empty while the caller's default identity is revoked. It follows
	// that identity until the context is canceled.
	UnlessRevoked func(context.Context, socket.Peer, sds.Source) sds.Source

	// Only the field of the mode in Settings is set.
	Sidecar Sidecar
	Node    Node
	Machine Machine
}

// Sidecar is an agent in sidecar mode.
type Sidecar interface {
	// Admit returns an error unless the peer's Unix user may use the socket.
	Admit(socket.Peer) error
}

// Node is an agent in node mode.
type Node interface {
	// PodOf returns the pod of a caller. It waits briefly for a server to list a new pod.
	PodOf(context.Context, socket.Peer) (Pod, error)
	// Pods returns the pods that the agent serves.
	Pods() []Pod
	// Connections attributes connections to pods, and closes those of a pod that is gone.
	Connections() *socket.Pods
	// Go runs a goroutine that the agent waits for when it stops. The context must be a pod's.
	Go(context.Context, Component)
}

// Pod is a pod that a node agent serves. A pod that is listed again after its eviction is another Pod.
type Pod interface {
	// Info returns the pod as a server has last described it.
	Info() PodInfo
	// Context is canceled when the pod is gone, or the agent stops.
	Context() context.Context
	Logger() *slog.Logger
}

// PodInfo describes a pod. Labels must not be changed.
type PodInfo struct {
	UID, Namespace, Name, ServiceAccount string
	Labels                               map[string]string
}

// Machine is an agent in machine mode.
type Machine interface {
	// Name returns the name under which the machine is enrolled.
	Name() string
	// DefaultIdentity returns a process's first identity, and a context that is canceled when the agent stops.
	DefaultIdentity(socket.Peer) (trust.ID, context.Context, error)
	// Registered reports whether a registration grants the SPIFFE ID with this path.
	Registered(path string) bool
	// Go runs a goroutine that the agent waits for when it stops. The context must come from DefaultIdentity.
	Go(context.Context, Component)
}

// Component runs until ctx is canceled. An error stops the agent.
type Component = func(context.Context) error

// Parts is what an extension adds to a running agent.
type Parts struct {
	Sync       []client.Resource // resources of the Sync stream
	Services   []sds.Service     // served on the agent's socket
	Components []Component
	Pages      map[string]func() string // plain-text pages of the metrics endpoint, by path
	Checks     Checks
	Observer   Observer
}

// Checks adds an extension's state to what the agent reports.
type Checks interface {
	// Ready returns why the agent cannot serve its workloads, or nil.
	Ready() error
	// Notices returns lines for the servers' findings. streams are the open SDS and Workload API streams.
	Notices(streams []sds.StreamStatus) []string
	// Programs returns the programs that fail, or that a rotation must wait for. workloads has the agent's pods by UID.
	// Outside node mode, its only key is "".
	Programs(workloads map[string]Workload) []*chanceryv1.ReportedProgram
	// Describe completes a report for `chancery why`, which already has the identities. podUID is for node mode.
	Describe(podUID string, _ *adminv1.AgentReport)
}

// Workload is a pod or, outside node mode, the agent's identity.
type Workload struct {
	Pod     string // NAMESPACE/NAME; empty outside node mode
	manager *IdentityManager
}

// Revoked reports whether the workload's SVID or identity is revoked.
func (w Workload) Revoked() bool { return w.manager.revoked() }

// Observer learns of the agent's pods and workloads, and tells what it has put in front of them.
type Observer interface {
	// Listed is called after each list of pods or registrations, and after a machine's eviction.
	Listed()
	// RootChanged is called when a workload's SVID has moved to another root. podUID is empty outside node mode.
	RootChanged(podUID string, oldIssuer []byte)
	// Proxied reports whether a proxy may answer a TLS handshake on a pod's port, so that a probe must pass through it.
	Proxied(_ PodInfo, port uint16) bool
	// PinnedIdentity returns the path of the SPIFFE ID that must stay the default of a machine's process, if any.
	PinnedIdentity(socket.Peer) (path string, pinned bool)
}
