package linkerd

import (
	"context"
	"fmt"
	"net"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/podauth"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust"
)

// Endpoint is the listener for Linkerd proxies.
type Endpoint struct {
	// Server takes further gRPC services (RegisterService), and identifies their callers (Peer).
	Server   *csr.LinkerdServer
	address  string
	listener net.Listener
}

// Open creates the Endpoint of settings that have Listen. The certificate from own must have the ServerNames.
func (s Settings) Open(service *csr.Service, own func() *trust.Identity) (*Endpoint, error) {
	server, err := csr.NewLinkerdServer(service, own,
		csr.LinkerdConfig{Cluster: s.Cluster, Profile: s.Profile, Name: s.Mesh.Name})
	if err != nil {
		return nil, fmt.Errorf("linkerd: %w", err)
	}
	return &Endpoint{Server: server, address: s.Listen}, nil
}

// WatchRoots makes the proxies' cluster track their roots, and returns that cluster. It returns nil if
// no proxies are served or pods are not watched. Call it before the cluster runs.
func (s Settings) WatchRoots(clusters map[string]csr.ClusterConfig) planner.Linkerd {
	c, ok := clusters[s.Cluster].Cluster.(*podauth.Cluster)
	if !ok || !c.WatchLinkerd(s.Mesh.ControlNamespace) {
		return nil
	}
	return c
}

// Listen opens the address.
func (e *Endpoint) Listen() (err error) {
	e.listener, err = process.Listen("linkerd.listen", e.address)
	return err
}

// AddrLine returns the endpoint's line of the address file.
func (e *Endpoint) AddrLine() string {
	return fmt.Sprintf("linkerd=%s\n", e.listener.Addr())
}

// Run serves until ctx is canceled.
func (e *Endpoint) Run(ctx context.Context) error {
	return e.Server.Run(ctx, e.listener)
}

// Close closes the listener.
func (e *Endpoint) Close() {
	if e.listener != nil {
		e.listener.Close()
	}
}
