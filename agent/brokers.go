package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/agent/broker"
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

// parseBrokers validates the group broker, and returns its IDs.
func parseBrokers(c *Config) (ids []trust.ID, _ error) {
	b := c.Broker
	switch {
	case b == nil:
		return nil, nil
	case c.Node == nil && c.Machine == nil:
		return nil, errors.New("broker requires node or machine, because a sidecar agent serves only one workload")
	case len(b.IDs) == 0:
		return nil, errors.New("broker.ids is empty, which does not mean any identity; list the SPIFFE IDs of the brokers")
	case b.Socket == c.Socket:
		return nil, errors.New("broker.socket is the same as socket; give each its own path")
	}
	shared := filepath.Dir(c.Socket)
	if rel, err := filepath.Rel(shared, b.Socket); c.Node != nil && err == nil && filepath.IsLocal(rel) {
		return nil, fmt.Errorf("broker.socket is in %s, which pods mount; give it its own directory", shared)
	}
	for i, text := range b.IDs {
		id, err := trust.ParseID(text)
		if err != nil {
			return nil, fmt.Errorf("broker.ids[%d]: %w", i, err)
		}
		ids = append(ids, id)
	}
	return ids, nil
}

// brokerEndpoint is the Broker API's server with its socket.
type brokerEndpoint struct {
	server *broker.Server
	socket net.Listener
}

func (b *brokerEndpoint) run(ctx context.Context) error { return b.server.Run(ctx, b.socket) }

// listenForBrokers opens the Broker Endpoint, which must be configured.
func listenForBrokers(
	s *Settings, m mode, workloads *sds.Server, reg prometheus.Registerer, k IdentityConfig,
) (*brokerEndpoint, error) {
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
	if p := h.node.pod(h.node.ownPod.uid()); p != nil {
		return p.identity()
	}
	return nil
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
	found, listErr := h.node.awaitPod(ctx, func() *pod { return h.node.pods.find(namespace, name, uid) })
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
