package world

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/csr/satoken/tokentest"
)

const (
	// Cluster is the name of the Kubernetes cluster in every CA's config.
	Cluster = "Kubernetes"

	grpcPort = "8443"
)

// CA is a site with the replicas of one certificate authority. A change of its fields takes effect at a replica's next
// start.
type CA struct {
	*Site
	Name     string
	Replicas []*Replica
	Database *Database // nil if its one server has a SQLite file

	Domain   string            // the trust domain in the config
	Source   *Source           // nil for keys that are sealed in the state
	Previous *Source           // nil unless the config has both
	OldKeys  *Source           // a key store under previous.keys, unless it is Source; may be nil
	KeyTypes string            // entries of the group `keys` beside those of Source, such as "type: p384"
	Config   map[string]string // further keys of the config, with their values in YAML's flow style

	world    *World
	balancer string
}

// Replica is a host with a server.
type Replica struct {
	*Host
	CA *CA
}

// NewCA adds a CA whose replicas share a Database, or one with a single server on SQLite if replicas is 0. It has no
// state yet.
func (w *World) NewCA(name, domain string, replicas int) *CA {
	c := &CA{Site: new(Site), Name: name, Domain: domain, world: w, balancer: w.newAddress().String()}
	c.Config = map[string]string{"clusters": "[" + c.ClusterConfig(Cluster, "") + "]"}
	w.Check(writeFile(c.Path("jwks.json"), string(tokentest.KeySet(w.T, "p256"))))
	if replicas > 0 {
		c.Database = w.newDatabase(name)
	}
	for i := range max(replicas, 1) {
		c.Replicas = append(c.Replicas, &Replica{w.NewHost(c.Site, fmt.Sprint(name, "-", i)), c})
	}
	c.Publish()
	return c
}

// ClusterConfig returns an entry of the config's clusters, with more of its keys unless more is empty.
func (c *CA) ClusterConfig(name, more string) string {
	return fmt.Sprintf("{name: %s, issuer: %q, audiences: [%s], jwksFile: %q, %s}",
		name, tokentest.Issuer, tokentest.Audience, c.Path("jwks.json"), more)
}

// Path returns the path of a file that all replicas share, and that survives the loss of their disks.
func (c *CA) Path(name string) string { return filepath.Join(c.world.Dir, c.Name, name) }

// Write replaces such a file in one step, and returns its path.
func (c *CA) Write(name, text string) string {
	c.world.Check(writeFile(c.Path(name), text))
	return c.Path(name)
}

// SealingKey returns the path of the sealing key.
func (c *CA) SealingKey() string { return c.Path("state.key") }

// RootsFile returns the path of the roots.pem of a running replica, or else of the first.
func (c *CA) RootsFile() string {
	return c.Replicas[max(0, slices.IndexFunc(c.Replicas, (*Replica).Running))].Path("roots.pem")
}

// Server returns the gRPC address, by a DNS name that has the address of each replica.
func (c *CA) Server() string { return net.JoinHostPort(c.Name+".test.", grpcPort) }

// Balanced returns the address of a load balancer for a port of the replicas, or for the gRPC port if port is empty.
func (c *CA) Balanced(port string) string {
	if port == "" {
		port = grpcPort
	}
	return net.JoinHostPort(c.balancer, port)
}

// Publish points DNS and the load balancer at some replicas, or at all of them.
func (c *CA) Publish(replicas ...*Replica) {
	if len(replicas) == 0 {
		replicas = c.Replicas
	}
	var to []*Host
	for _, r := range replicas {
		to = append(to, r.Host)
	}
	c.world.network.route(c.Name+".test", to)
	c.world.network.route(c.balancer, to)
}

// Retire kills the programs of a CA's site, and removes its files, so that another CA can have its name.
func (c *CA) Retire() {
	for _, h := range c.world.hosts {
		if h.site == c.Site {
			h.Kill()
			c.world.Check(os.RemoveAll(h.Dir))
			h.killed.Set(Refusing)
		}
	}
	c.world.Check(os.RemoveAll(c.Path("")))
}

// Server returns the replica's own gRPC address.
func (r *Replica) Server() string { return net.JoinHostPort(r.Addr.String(), grpcPort) }

// Move stops the replica, and gives its host a new address. DNS has it at once.
func (r *Replica) Move() {
	r.Stop()
	r.world.network.mu.Lock()
	defer r.world.network.mu.Unlock()
	r.Addr = r.world.newAddress()
}

// AdminSocket returns the path of the replica's admin socket.
func (r *Replica) AdminSocket() string { return r.Path("admin.sock") }

// ConfigFile returns the path of the replica's config.
func (r *Replica) ConfigFile() string { return r.Path("server.yaml") }

// WriteConfig writes the CA's current config for this replica, and returns its path.
func (r *Replica) WriteConfig() string {
	c := r.CA
	state := "sqlite: store/state.db"
	if c.Database != nil {
		state = fmt.Sprintf("postgres: {url: %q}, replica: %s", c.Database.url, r.Name)
	} else {
		r.world.Check(os.MkdirAll(r.Path("store"), 0o700))
	}
	config := map[string]string{
		"trustDomain": c.Domain, "listen": "':" + grpcPort + "'", "auditLog": "audit.jsonl",
		"state": fmt.Sprintf("{%s, sealingKey: %q, dir: .}", state, c.SealingKey()),
	}
	c.addSources(config)
	if c.KeyTypes != "" {
		config["keys"] = "{" + c.KeyTypes + ", " + cmp.Or(config["keys"], "{}")[1:]
	}
	maps.Copy(config, c.Config)
	var text strings.Builder
	for _, key := range slices.Sorted(maps.Keys(config)) {
		fmt.Fprintf(&text, "%s: %s\n", key, config[key])
	}
	return r.Write("server.yaml", text.String())
}

// addSources adds the current and the previous source, as docs/operate/rotation.md describes.
func (c *CA) addSources(config map[string]string) {
	key := ""
	if c.Source != nil {
		key = c.Source.Key()
	}
	if key != "" {
		config[key] = c.Source.config()
	}
	var previous []string
	for _, p := range slices.Compact([]*Source{c.Previous, c.OldKeys}) {
		switch {
		case p == nil || p.Key() == "" || p == c.Source:
		case p.Plugged() && key == p.Key(): // the new files have replaced the old ones
		case p.Key() == key || p.Key() == "keys":
			previous = append(previous, p.Key()+": "+p.config())
		default:
			config[p.Key()] = p.config()
		}
	}
	if len(previous) > 0 {
		config["previous"] = "{" + strings.Join(previous, ", ") + "}"
	}
}

// Start starts the server with the CA's current config, after it has stopped a running one. It returns when the server
// listens, or the error with which it has exited.
func (r *Replica) Start() error {
	r.Stop()
	r.WriteConfig()
	listening := make(chan struct{})
	r.run(func(ctx context.Context) error { return r.world.Serve(ctx, r, func() { close(listening) }) })
	select {
	case <-listening:
		return nil
	case <-r.done:
		return r.Exited()
	}
}
