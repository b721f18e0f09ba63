package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/agent/broker"
	"github.com/chancery-project/chancery/internal/oidc"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust"
)

const defaultBrokerSocket = "/run/chancery-broker/broker.sock"

// BrokerConfig configures the SPIFFE Broker API.
type BrokerConfig struct {
	// IDs lists the SPIFFE IDs of the brokers. Each can obtain the keys of every workload of this node or machine.
	// Required.
	IDs []string `json:"ids"`
	// Socket is the path of the Unix socket for brokers. In node mode it must not be in the directory that pods mount.
	// Default: /run/chancery-broker/broker.sock.
	Socket string `json:"socket,omitempty"`
}

func (s *Settings) parseBroker() error {
	c := s.Broker
	switch {
	case c == nil:
		return nil
	case s.Node == nil && s.Machine == nil:
		return errors.New("broker requires node or machine, because a sidecar agent serves only one workload")
	case len(c.IDs) == 0:
		return errors.New("broker.ids is empty, which does not mean any identity; list the SPIFFE IDs of the brokers")
	case c.Socket == s.Socket:
		return errors.New("broker.socket is the same as socket; give each its own path")
	}
	shared := filepath.Dir(s.Socket)
	if rel, err := filepath.Rel(shared, c.Socket); s.Node != nil && err == nil && filepath.IsLocal(rel) {
		return fmt.Errorf("broker.socket is in %s, which pods mount; give it its own directory", shared)
	}
	for i, text := range c.IDs {
		id, err := trust.ParseID(text)
		if err != nil {
			return fmt.Errorf("broker.ids[%d]: %w", i, err)
		}
		s.brokers = append(s.brokers, id)
	}
	return nil
}

// brokerEndpoint is the Broker API's server with its socket.
type brokerEndpoint struct {
	server *broker.Server
	socket net.Listener
}

// listenForBrokers opens the Broker Endpoint. It returns nil if none is configured.
func (s *Settings) listenForBrokers(
	m mode, workloads *sds.Server, reg prometheus.Registerer, k IdentityConfig,
) (*brokerEndpoint, error) {
	if s.Broker == nil {
		return nil, nil
	}
	c := broker.Config{
		IDs: s.brokers, Workloads: workloads, Consumers: k.Table, Logger: k.Logger, Metrics: reg,
		Credentials: socket.Credentials{Limit: socket.NewLimit()},
	}
	var stateDir string
	switch m := m.(type) {
	case *node:
		c.Host = &nodeHost{node: m}
		c.Credentials.Pods = m.conns
		stateDir = s.Node.StateDir
	case *machine:
		c.Host = machineHost{m}
		c.Credentials.Executables = true
		stateDir = s.Machine.StateDir
	}
	l, err := socket.ListenWithLock(s.Broker.Socket, filepath.Join(stateDir, "broker.lock"))
	if err != nil {
		return nil, fmt.Errorf("broker.socket: %w", err)
	}
	k.Logger.Info("serving the SPIFFE Broker API", "socket", s.Broker.Socket, "brokers", s.Broker.IDs)
	return &brokerEndpoint{server: broker.New(c), socket: l}, nil
}

// notReady turns a refusal that only reflects the agent's own state into an error that brokers retry.
func notReady(err error) error {
	r, ok := errors.AsType[*sds.Refused](err)
	if ok && r.Temporary {
		return &broker.Refusal{Reason: broker.ReasonNotReady, Message: r.Reason}
	}
	return err
}

// nodeHost implements broker.Host for the pods of a node.
type nodeHost struct{ node *node }

// Own returns the SVID of the agent's own pod, or nil if it has none yet.
func (h *nodeHost) Own() *trust.Identity {
	if k := h.node.managerOf(socket.Peer{PodUID: h.node.ownPodUID()}); k != nil {
		return k.identity()
	}
	return nil
}

// ownPodUID returns the UID of the agent's pod, from the claims of the agent's token. It need not verify the token,
// because a server does so before it lists any pod. It returns "" if the token cannot be read. The agent then cannot
// authenticate either, and reports that.
func (n *node) ownPodUID() string {
	if uid := n.ownUID.Load(); uid != nil {
		return *uid
	}
	raw, _ := n.config.Client.Token(context.Background())
	var claims struct {
		Kubernetes struct {
			Pod struct {
				UID string `json:"uid"`
			} `json:"pod"`
		} `json:"kubernetes.io"`
	}
	if oidc.UnverifiedClaims(raw, &claims) == nil {
		n.ownUID.Store(&claims.Kubernetes.Pod.UID)
	}
	return claims.Kubernetes.Pod.UID
}

// brokered describes the pod to the broker endpoint.
func (p *pod) brokered() *broker.Workload {
	return &broker.Workload{Views: p.current, PodUID: p.uid, Gone: p.views.evicted, Revoked: p.revoked}
}

// Process returns the pod in which a process runs.
func (h *nodeHost) Process(ctx context.Context, peer socket.Peer) (*broker.Workload, error) {
	p, err := h.node.podOf(ctx, peer)
	if err != nil {
		return nil, notReady(err)
	}
	return p.brokered(), nil
}

// Pod returns the pod with a name, a UID or both. It waits briefly for a server to list a new pod.
func (h *nodeHost) Pod(ctx context.Context, namespace, name, uid string) (*broker.Workload, error) {
	found, listErr := h.node.awaitPod(ctx, func() *pod { return h.find(namespace, name, uid) })
	switch {
	case found != nil && (name == "" || found.spec.Load().isNamed(namespace, name)):
		return found.brokered(), nil
	case found != nil:
		return nil, &broker.Refusal{Reason: broker.ReasonNotFound, Message: "that UID has another name"}
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case listErr != nil:
		return nil, &broker.Refusal{Reason: broker.ReasonNotReady, Message: reasonNoPodList}
	}
	return nil, &broker.Refusal{Reason: broker.ReasonNotFound, Message: "this node runs no such pod"}
}

// find returns the pod with a UID or, without one, a name. The node's mu is held.
func (h *nodeHost) find(namespace, name, uid string) *pod {
	n := h.node
	if uid != "" {
		return n.pods[uid]
	}
	if n.named == nil {
		n.named = make(map[[2]string]*pod, len(n.pods))
		for _, p := range n.pods {
			spec := p.spec.Load()
			n.named[[2]string{spec.Namespace, spec.Name}] = p
		}
	}
	return n.named[[2]string{namespace, name}]
}

// machineHost implements broker.Host for the processes of a machine.
type machineHost struct{ machine *machine }

// Own returns the SVID of the machine's own identity, or nil if it has none yet.
func (h machineHost) Own() *trust.Identity {
	for _, r := range h.machine.current().all {
		if r.spec.ID == ownRegistration {
			return h.machine.svidOf(r)
		}
	}
	return nil
}

func (h machineHost) Process(ctx context.Context, peer socket.Peer) (*broker.Workload, error) {
	views, err := h.machine.attest(ctx, peer)
	if err != nil {
		return nil, notReady(err)
	}
	return &broker.Workload{Views: views}, nil
}

func (machineHost) Pod(context.Context, string, string, string) (*broker.Workload, error) {
	return nil, &broker.Refusal{Reason: broker.ReasonNotFound, Message: "a machine runs no pods"}
}
