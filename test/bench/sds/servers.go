package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"net/url"
	"os"
	"os/signal"
	"runtime/debug"
	"sync/atomic"
	"syscall"
	"time"

	secretv3 "github.com/envoyproxy/go-control-plane/envoy/service/secret/v3"
	"google.golang.org/grpc"

	"github.com/envoyproxy/go-control-plane/pkg/cache/types"
	"github.com/envoyproxy/go-control-plane/pkg/cache/v3"
	xds "github.com/envoyproxy/go-control-plane/pkg/server/v3"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/trust"
)

// serve runs a server that pushes a new SVID at each SIGUSR1.
func serve(kind, dir string) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR1)
	next := newViews()
	start := map[string]func(string, *sds.View) func(*sds.View){"chancery": startChancery, "bare": startBare}[kind]
	push := start(dir, next())
	for range signals {
		push(next())
	}
}

// startChancery serves as the agent does, recording each SVID on disk before sending it.
func startChancery(dir string, first *sds.View) func(*sds.View) {
	debug.SetGCPercent(50) // the agent's setting
	var current atomic.Pointer[sds.View]
	var changed notify.Signal
	current.Store(first)
	source := func() (*sds.View, <-chan struct{}) {
		next := changed.Next()
		return current.Load(), next
	}
	table := parts.Must(consumers.Open(consumers.Config{File: dir + "/consumers"}))
	server := parts.Must(sds.NewServer(sds.Config{
		Attest:    func(context.Context, socket.Peer) (sds.Source, error) { return source, nil },
		Consumers: table,
	}))
	go table.Run(context.Background())
	go server.Run(context.Background(), parts.Must(socket.Listen(dir+"/sock")))
	return func(v *sds.View) {
		current.Store(v)
		changed.Notify()
	}
}

func startBare(dir string, first *sds.View) func(*sds.View) {
	snapshots := cache.NewSnapshotCache(false, cache.IDHash{}, nil)
	set := func(v *sds.View, name string) {
		answer := v.Answer(nil, name)
		secret := parts.Must(answer.Build())
		secret.Name = name
		snapshot := parts.Must(cache.NewSnapshot(answer.Version, map[string][]types.Resource{secretType: {secret}}))
		parts.Check(snapshots.SetSnapshot(context.Background(), name, snapshot))
	}
	set(first, sds.NameDefault)
	set(first, sds.NameRoots)
	g := grpc.NewServer()
	secretv3.RegisterSecretDiscoveryServiceServer(g, xds.NewServer(context.Background(), snapshots, nil))
	go g.Serve(parts.Must(net.Listen("unix", dir+"/sock")))
	return func(v *sds.View) { set(v, sds.NameDefault) }
}

// newViews returns a function that issues a new SVID under the same root at each call.
func newViews() func() *sds.View {
	id := parts.Must(trust.ParseID("spiffe://cluster.local/ns/bench/sa/app"))
	key := parts.Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	sign := func(template, parent *x509.Certificate) *x509.Certificate {
		template.NotBefore = time.Now()
		template.NotAfter = time.Now().Add(time.Hour)
		return parts.Must(x509.ParseCertificate(parts.Must(x509.CreateCertificate(rand.Reader, template, parent, key.Public(), key))))
	}
	root := &x509.Certificate{Subject: pkix.Name{CommonName: "root"}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}
	root = sign(root, root)
	bundle := parts.Must(trust.NewBundle(id.Domain(), 1, []*x509.Certificate{root}))
	var generation uint64
	return func() *sds.View {
		generation++
		chain := []*x509.Certificate{sign(&x509.Certificate{URIs: []*url.URL{id.URL()}}, root)}
		identity := &trust.Identity{ID: id, Chain: chain, Key: key, Bundle: bundle}
		return &sds.View{Identities: []*trust.Identity{identity}, Bundles: []*trust.Bundle{bundle}, Generation: generation}
	}
}
