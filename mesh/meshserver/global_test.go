package meshserver

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/fleet"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// In these tests, each CA reads its Services from a file. The parent's own cluster is called world.Cluster.

const (
	// filesRead covers the time until a server has read a changed file.
	filesRead = 15 * time.Second
	allGlobal = "[{name: " + world.Cluster + ", podRanges: [10.100.0.0/16], server: 'parent.test.:8443'}, " +
		"{name: east, podRanges: [10.101.0.0/16], server: 'east.test.:8443'}, " +
		"{name: west, podRanges: [10.102.0.0/16], server: 'west.test.:8443'}]"
)

// optIn puts a list of clusters into the config, and gives the global Service shop/cart pods at some addresses.
func (s *meshCA) optIn(clusters string, addresses ...string) *meshCA {
	s.configure(fmt.Sprintf("mesh: {files: [%q], global: {clusters: %s}}", s.setCart(addresses...), clusters))
	return s
}

// setCart replaces the pods of shop/cart. Their service account has the cluster's name.
func (s *meshCA) setCart(addresses ...string) (file string) {
	text := ""
	endpoints := ""
	for i, address := range addresses {
		endpoints += fmt.Sprintf("{addresses: [%s], targetRef: {kind: Pod, name: cart-%d}}, ", address, i)
		text += fmt.Sprintf(`{apiVersion: v1, kind: Pod, spec: {serviceAccountName: %s, containers: [{name: a, image: a}]},
 metadata: {name: cart-%d, namespace: shop, labels: {security.istio.io/tlsMode: istio}}, status: {podIP: %s}}
---
`, s.Name, i, address)
	}
	return s.Write("mesh.yaml", text+`{apiVersion: v1, kind: Service,
 metadata: {name: cart, namespace: shop, labels: {istio.io/global: "true"}},
 spec: {clusterIP: 10.96.0.7, ports: [{name: http, port: 80, targetPort: 8080}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, ports: [{name: http, port: 8080}],
 metadata: {name: cart, namespace: shop, labels: {kubernetes.io/service-name: cart}}, endpoints: [`+endpoints+`]}`)
}

// cartAt returns shop/cart as a replica sends it to agents, or nil.
func (s *meshCA) cartAt(i int) *mesh.Destination {
	var r mesh.Resource
	if data, ok := s.servers[i].mesh.Publishers.Resources().Get("shop/cart"); ok {
		s.Check(json.Unmarshal(data, &r))
	}
	return r.Destination
}

// hasRemote holds if every replica serves shop/cart, with exactly these remote addresses.
func (s *meshCA) hasRemote(want ...string) func() error {
	return func() error {
		for i := range s.servers {
			if s.cartAt(i) == nil {
				return fmt.Errorf("replica %d of %s does not serve the Service", i, s.Name)
			}
		}
		return s.keepsRemote(want...)()
	}
}

// keepsRemote is like hasRemote, but a replica that is starting may send nothing.
func (s *meshCA) keepsRemote(want ...string) func() error {
	return func() error {
		for i := range s.servers {
			d := s.cartAt(i)
			if d == nil {
				continue
			}
			var got []string
			for _, e := range d.Ports[0].Remote {
				got = append(got, e.Address)
			}
			if slices.Sort(got); !slices.Equal(got, want) {
				return fmt.Errorf("replica %d of %s has the remote endpoints %q, not %q; failures: %q", i, s.Name, got,
					want, s.servers[i].mesh.Status.Problems())
			}
		}
		return nil
	}
}

// findsGlobal holds if the first replica has a finding about the mesh with some text.
func (s *meshCA) findsGlobal(id, text string) func() error {
	return func() error {
		if all := s.findings(id); len(all) != 1 || !strings.Contains(all[0], text) {
			return fmt.Errorf("%s lacks %s with %q: %q", s.Name, id, text, s.findings("mesh."))
		}
		return nil
	}
}

// startGlobalFleet starts a parent and two clusters that have opted in, each with one pod of shop/cart.
func startGlobalFleet(w *world.World, replicas int) (parent, east, west *meshCA) {
	parent = newCA(w, "parent", 1).optIn(allGlobal, "10.100.0.1")
	parent.create()
	parent.run()
	east = parent.install("east", replicas).optIn(allGlobal, "10.101.0.1")
	west = parent.install("west", replicas).optIn(allGlobal, "10.102.0.1")
	east.run()
	west.run()
	w.Within(time.Minute, east.isCurrent, west.isCurrent, parent.hasRemote("10.101.0.1", "10.102.0.1"),
		east.hasRemote("10.100.0.1", "10.102.0.1"), west.hasRemote("10.100.0.1", "10.101.0.1"))
	return parent, east, west
}

func TestGlobalServicesSurviveTheParentAndRestarts(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent, east, west := startGlobalFleet(w, 3)
		if ids := east.cartAt(0).Identities; !slices.Contains(ids, "spiffe://cluster.local/ns/shop/sa/west") {
			t.Errorf("east's proxies accept only %q", ids)
		}
		if all := east.findings("mesh.", "parent."); len(all) > 0 {
			t.Errorf("east has findings: %q", all)
		}
		if stored := must(json.Marshal(east.document())); strings.Contains(string(stored), "10.102.") {
			t.Error("the authority document has an endpoint")
		}

		parent.stopReplicas()
		west.setCart("10.102.0.2")
		w.Within(filesRead, east.hasRemote("10.100.0.1", "10.102.0.2"))
		time.Sleep(2 * time.Second) // until the copy is saved
		stop := w.Always(east.keepsRemote("10.100.0.1", "10.102.0.2"))
		east.roll()
		west.roll()
		w.Within(2*time.Minute, east.findsGlobal("mesh.peer-unreachable", "cluster "+world.Cluster))
		west.stopReplicas()
		east.roll()
		w.Within(10*time.Second, east.hasRemote("10.100.0.1", "10.102.0.2"))
		stop()

		west.setCart("10.102.0.3")
		west.startReplicas()
		w.Within(filesRead, east.hasRemote("10.100.0.1", "10.102.0.3"))
	})
}

func TestGlobalServicesFollowARotationAndAMigration(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent, east, west := startGlobalFleet(w, 1)
		old := parent.activeRoot()
		stop := w.Always(east.hasRemote("10.100.0.1", "10.102.0.1"))
		parent.rotate(&chanceryv1.StartRotationRequest{Reason: "now"})
		w.Within(2*leafTTL, replaced(old, parent, east, west))
		stop()
		west.setCart("10.102.0.2")
		w.Within(filesRead, east.hasRemote("10.100.0.1", "10.102.0.2"))

		parent.rotate(&chanceryv1.StartRotationRequest{ToDomain: "example.org"})
		w.Within(leafTTL, func() error {
			if ids := east.cartAt(0).Identities; !slices.Contains(ids, "spiffe://example.org/ns/shop/sa/west") {
				return fmt.Errorf("east's proxies accept only %q", ids)
			}
			return nil
		})
	})
}

func TestNoIdentityMigratesBeforeSecureNamingAcceptsIt(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent, east, _ := startGlobalFleet(w, 1)
		parent.rotate(&chanceryv1.StartRotationRequest{ToDomain: "example.org"})
		w.Within(leafTTL, func() error {
			if ids := east.cartAt(0).Identities; !slices.Contains(ids, "spiffe://example.org/ns/shop/sa/west") {
				return fmt.Errorf("east's proxies accept only %q", ids)
			}
			return nil
		})
		time.Sleep(4 * time.Second) // the time that is left for the proxies
		s := parent.servers[0]
		if r := s.env.Authority.Document().Rotating(s.env.Domain); r == nil || r.HasSigned() {
			t.Errorf("the new domain is already issued: %+v", r)
		}
	})
}

func TestAForgottenClusterLosesItsGlobalServices(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent, east, west := startGlobalFleet(w, 1)
		parent.forget("west")
		w.Within(10*time.Second, east.hasRemote("10.100.0.1"), parent.hasRemote("10.101.0.1"))

		// West still has a valid issuer and the others' pins, but they refuse it.
		east.setCart("10.101.0.2")
		w.Within(filesRead, parent.hasRemote("10.101.0.2"))
		w.Within(2*time.Minute, west.findsGlobal("mesh.peer-unreachable", "the fleet does not list it"),
			east.findsGlobal("mesh.peer-unreachable", "the fleet lists no such cluster"))
		w.Check(west.hasRemote()())

		parent.stopReplicas()
		east.roll()
		w.Within(filesRead, east.hasRemote("10.100.0.1"))
	})
}

func TestAPeerIsHeldToTheLocalConfig(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent, east, west := startGlobalFleet(w, 1)

		// West declares a further range for itself, and serves a pod in it.
		west.optIn(strings.Replace(allGlobal, "10.102.0.0/16", "10.102.0.0/16, 10.200.0.0/16", 1), "10.102.0.2", "10.200.0.1")
		west.roll()
		w.Within(filesRead, east.hasRemote("10.100.0.1", "10.102.0.2"),
			east.findsGlobal("mesh.export-ignored", "cluster west: its endpoint 10.200.0.1 is outside"))

		// The parent's servers are under the same root, but are not west's.
		east.optIn(strings.Replace(allGlobal, "west.test", "parent.test", 1), "10.101.0.1")
		east.roll()
		w.Within(2*time.Minute, east.findsGlobal("mesh.peer-unreachable", "belongs to another CA"))

		// East stops listing west, so west loses its endpoints.
		east.optIn(strings.Replace(allGlobal, "name: west", "name: north", 1), "10.101.0.2")
		east.roll()
		w.Within(2*time.Minute, east.hasRemote("10.100.0.1"), parent.hasRemote("10.101.0.2", "10.102.0.2"),
			west.findsGlobal("mesh.peer-unreachable", "not in this server's mesh.global.clusters"))
		w.Check(west.hasRemote("10.100.0.1")())

		east.optIn(strings.Replace(allGlobal, "10.101.0.0/16", "10.101.0.0/16, 10.102.0.0/24", 1), "10.101.0.2")
		east.roll()
		w.Within(filesRead, east.hasRemote("10.100.0.1"),
			east.findsGlobal("mesh.overlap", "10.102.0.0/24 of cluster east overlaps 10.102.0.0/16 of cluster west"))
	})
}

func TestAClusterThatOptsOutLeavesTheOthers(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		_, east, west := startGlobalFleet(w, 1)
		west.optIn("[]", "10.102.0.1").roll()
		w.Within(time.Minute, east.hasRemote("10.100.0.1"), west.hasRemote())
	})
}

// dialPeer connects to another CA with a certificate. Unlike a server, it does not check the other side.
func (s *meshCA) dialPeer(peer *meshCA, cert tls.Certificate) *grpc.ClientConn {
	return must(grpc.NewClient("passthrough:///"+peer.Replicas[0].Server(),
		grpc.WithContextDialer(func(ctx context.Context, to string) (net.Conn, error) {
			return s.visitor.Dial(ctx, "tcp", to)
		}),
		grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{
			InsecureSkipVerify: true, Certificates: []tls.Certificate{cert},
		}))))
}

func TestAForgottenClustersOpenStreamEnds(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent, east, west := startGlobalFleet(w, 1)
		server := west.servers[0]
		conn := west.dialPeer(east, *server.own().TLSCertificate())
		defer conn.Close()
		ctx := metadata.AppendToOutgoingContext(t.Context(), "chancery-endorsement-bin",
			string(server.endorse(server.own().Leaf())))
		stream := must(adminv1.NewGlobalServicesClient(conn).WatchExports(ctx, &adminv1.WatchExportsRequest{Cluster: "east"}))
		must(stream.Recv())

		forgotten := time.Now()
		parent.forget("west")
		var err error
		for err == nil && time.Since(forgotten) < time.Minute {
			_, err = stream.Recv()
		}
		if took := time.Since(forgotten); status.Code(err) != codes.PermissionDenied || took > 5*time.Second {
			t.Errorf("after %s, the stream has the error %v", took, err)
		}
	})
}

func TestARevokedServerGetsNoFurtherExports(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		_, east, west := startGlobalFleet(w, 1)
		stolen := west.servers[0].own()
		conn := west.dialPeer(east, *stolen.TLSCertificate())
		defer conn.Close()
		ctx := metadata.AppendToOutgoingContext(t.Context(), "chancery-endorsement-bin",
			string(west.servers[0].endorse(stolen.Leaf())))
		watch := func() adminv1.GlobalServices_WatchExportsClient {
			return must(adminv1.NewGlobalServicesClient(conn).WatchExports(ctx, &adminv1.WatchExportsRequest{Cluster: "east"}))
		}
		stream := watch()
		must(stream.Recv())

		west.roll() // so that the running server has another certificate
		west.revoke(&chanceryv1.Predicate{Serial: fmt.Sprintf("%x", stolen.Leaf().SerialNumber.Bytes())})
		var err error
		for revoked := time.Now(); err == nil && time.Since(revoked) < 10*time.Second; {
			_, err = stream.Recv()
		}
		_, again := watch().Recv()
		if !strings.Contains(fmt.Sprint(err), "is revoked") || !strings.Contains(fmt.Sprint(again), "is revoked") {
			t.Errorf("the open stream has the error %v, and a new one %v", err, again)
		}
		w.Within(time.Minute, west.hasRemote("10.100.0.1", "10.101.0.1"))
	})
}

func TestOnlyAPeersServerGetsTheExports(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		_, east, west := startGlobalFleet(w, 1)
		server := west.servers[0]
		svid := west.svid()
		own := *server.own().TLSCertificate()
		staple := server.endorse(server.own().Leaf())
		workload := tls.Certificate{PrivateKey: must(x509.ParsePKCS8PrivateKey(svid.Key))}
		for _, c := range svid.Chain {
			workload.Certificate = append(workload.Certificate, c.Raw)
		}
		for name, x := range map[string]struct {
			cert    tls.Certificate
			staple  []byte
			cluster string
			want    codes.Code
		}{
			"a peer":                  {own, staple, "east", codes.OK},
			"a third cluster's":       {own, staple, world.Cluster, codes.NotFound},
			"no certificate":          {tls.Certificate{}, staple, "east", codes.Unauthenticated},
			"a workload":              {workload, server.endorse(svid.Leaf()), "east", codes.Unauthenticated},
			"no endorsement":          {own, nil, "east", codes.PermissionDenied},
			"another server's staple": {*east.servers[0].own().TLSCertificate(), staple, "east", codes.PermissionDenied},
		} {
			conn := west.dialPeer(east, x.cert)
			ctx := metadata.AppendToOutgoingContext(t.Context(), "chancery-endorsement-bin", string(x.staple))
			stream, err := adminv1.NewGlobalServicesClient(conn).WatchExports(ctx, &adminv1.WatchExportsRequest{Cluster: x.cluster})
			if err == nil {
				_, err = stream.Recv()
			}
			if conn.Close(); status.Code(err) != x.want {
				t.Errorf("%s: want %s, got %v", name, x.want, err)
			}
		}

		conn := west.dialPeer(east, own)
		defer conn.Close()
		ctx := metadata.AppendToOutgoingContext(t.Context(), "chancery-endorsement-bin", string(staple))
		old := &adminv1.WatchExportsRequest{Cluster: "east", Protocol: syncwire.OldestProtocol - 1}
		_, err := must(adminv1.NewGlobalServicesClient(conn).WatchExports(ctx, old)).Recv()
		if !strings.Contains(fmt.Sprint(err), "upgrade the calling cluster") {
			t.Errorf("a peer that is too old: %v", err)
		}
	})
}

// A peer learns the new pin from the parent, and then ends the streams that began with the old key.
func TestABundleKeysRotationChangesNoRemoteEndpoint(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		_, east, west := startGlobalFleet(w, 3)
		var changes []<-chan struct{}
		for _, server := range slices.Concat(east.servers, west.servers) {
			changes = append(changes, server.mesh.Publishers.Resources().Changed())
		}
		old := west.pin()
		west.rotateBundleKey()
		w.Within(10*time.Minute, func() error {
			if fleet.PinOf(east.state(), "west") == old {
				return errors.New("east has west's old pin")
			}
			return nil
		})
		time.Sleep(time.Minute)
		for i, changed := range changes {
			select {
			case <-changed:
				t.Errorf("replica %d has changed its destinations", i)
			default:
			}
		}
		east.setCart("10.101.0.2")
		w.Within(filesRead, west.hasRemote("10.100.0.1", "10.101.0.2"))
	})
}

func TestGlobalServicesFollowABundleKeyButNotAReplacedCA(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent, east, west := startGlobalFleet(w, 1)
		parent.stopReplicas() // so that east has only west's old pin
		old := west.pin()
		stop := w.Always(east.hasRemote("10.100.0.1", "10.102.0.1"))
		west.rotateBundleKey()
		w.Within(10*time.Minute, func() error {
			if endorsement.PinOf(west.state().PublicBundleKey()) == old {
				return errors.New("west has its old bundle key")
			}
			return nil
		})
		stop()
		west.setCart("10.102.0.2")
		west.roll()
		w.Within(filesRead, east.hasRemote("10.100.0.1", "10.102.0.2"), west.hasRemote("10.100.0.1", "10.101.0.1"))

		parent.startReplicas()
		parent.add("west", true)
		w.Within(time.Minute, east.hasRemote("10.100.0.1"), west.hasRemote())
	})
}
