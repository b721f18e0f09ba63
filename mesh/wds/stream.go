package wds

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strconv"
	"strings"
	"time"

	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"golang.org/x/time/rate"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
)

// The gRPC service and method that Serve implements.
const (
	Service = "envoy.service.discovery.v3.AggregatedDiscoveryService"
	Method  = "DeltaAggregatedResources"
)

// Stream is the part of grpc.ServerStream that Serve uses.
type Stream interface {
	SendMsg(any) error
	RecvMsg(any) error
}

type (
	request  = discovery.DeltaDiscoveryRequest
	response = discovery.DeltaDiscoveryResponse
)

// session serves one stream. It keeps no record of each resource: the client follows the table by its changes.
type session struct {
	*Server
	stream  Stream
	table   *notify.Table[*Resource]
	missing *missingClusters
	logger  *slog.Logger
	warn    rate.Sometimes // limits the logging of NACKs
	version uint64         // of the table, as last sent
	nonce   uint64
	ztunnel bool // the client's node ID is a ztunnel's

	missingAtRetain int // how many clusters were missing when retainWorkloads withheld a removal; else 0
	// These three are by type URL. subscribed has the types that the client has requested. initial has the versions
	// that the client holds, for the types not answered yet. demanded has the names that it has asked for one by one,
	// until they are answered.
	subscribed map[string]bool
	initial    map[string]map[string]string
	demanded   map[string][]string
}

// Limits on the names that are requested and not answered yet.
const (
	maxDemanded      = 100_000
	maxDemandedBytes = 8 << 20
)

// typeName returns the last part of a type URL, such as "Address".
func typeName(typeURL string) string { return typeURL[strings.LastIndex(typeURL, ".")+1:] }

// Serve serves the stream of an authenticated client in a cluster, until it or ctx ends.
func (s *Server) Serve(ctx context.Context, cluster, client string, stream Stream) error {
	b, err := s.builderOf(cluster)
	if err != nil {
		return err
	}
	s.streams.Inc()
	defer s.streams.Dec()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	requests := make(chan *request)
	go func() {
		for ctx.Err() == nil {
			r := new(request)
			if err := stream.RecvMsg(r); err != nil {
				cancel(err)
				return
			}
			select {
			case requests <- r:
			case <-ctx.Done():
			}
		}
	}()
	c := &session{
		Server: s, stream: stream, table: &b.table, missing: &b.missing,
		logger: s.config.Logger.With("cluster", cluster, "client", client),
		warn:   rate.Sometimes{First: 10, Interval: 10 * time.Second}, subscribed: map[string]bool{},
		initial: map[string]map[string]string{}, demanded: map[string][]string{},
	}
	for err == nil {
		changed := b.table.Changed()
		synced := b.missing.changed.Next()
		if err = c.push(); err != nil {
			break
		}
		select {
		case r := <-requests:
			err = c.take(r)
		case <-changed:
		case <-synced:
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// take records a request's subscriptions, and logs it if it is a NACK. A first request for an unknown type gets an
// empty response at once; push answers all others.
func (c *session) take(r *request) error {
	typeURL := r.GetTypeUrl()
	c.ztunnel = c.ztunnel || strings.HasPrefix(r.GetNode().GetId(), "ztunnel~")
	switch {
	case prefixes[typeURL] == "" && r.GetResponseNonce() == "": // ztunnel is not ready until each type is answered
		return c.send(&response{TypeUrl: typeURL})
	case prefixes[typeURL] == "":
		return nil // the ACK of that empty response
	case r.GetErrorDetail() != nil:
		c.nacks.WithLabelValues(typeName(typeURL)).Inc()
		c.warn.Do(func() {
			c.logger.Warn("ztunnel rejected resources", "type", typeName(typeURL),
				"nonce", fmt.Sprintf("%.20s", r.GetResponseNonce()),
				"reason", fmt.Sprintf("%.1000s", r.GetErrorDetail().GetMessage()))
		})
	}
	if !c.subscribed[typeURL] {
		c.subscribed[typeURL] = true
		c.initial[typeURL] = r.GetInitialResourceVersions()
	}
	for _, name := range r.GetResourceNamesSubscribe() {
		if name != "*" {
			c.demanded[typeURL] = append(c.demanded[typeURL], name)
		}
	}
	size := collect.Sum(c.demanded[typeURL], func(name string) int { return len(name) })
	if len(c.demanded[typeURL]) > maxDemanded || size > maxDemandedBytes {
		return status.Errorf(codes.ResourceExhausted, "more than %d names or %d bytes requested; subscribe to *",
			maxDemanded, maxDemandedBytes)
	}
	return nil
}

// push sends what the client lacks: first the full state of each newly subscribed type, less what the client already
// has, and then the table's changes since the last push. It returns an error if the client must reconnect.
func (c *session) push() error {
	// ztunnel asks for addresses first, and would not enforce the policies that it has not received.
	if len(c.subscribed) == 0 || (c.ztunnel && !c.subscribed[AuthorizationType]) {
		return nil
	}
	missing, published := c.missing.get()
	if len(missing) < c.missingAtRetain { // the workloads that retainWorkloads kept may be stale
		return status.Error(codes.Unavailable, "another cluster has synced; reconnect with initial_resource_versions")
	}
	if len(c.initial) > 0 {
		snapshot, _ := c.table.Since(0)
		if snapshot.Version == 0 || !published {
			return nil
		}
		c.version = cmp.Or(c.version, snapshot.Version)
		responses := map[string]*response{}
		for typeURL, has := range c.initial {
			responses[typeURL] = difference(typeURL, snapshot.Put, has)
			c.retainWorkloads(responses[typeURL], missing)
		}
		clear(c.initial)
		if err := c.sendInOrder(responses); err != nil {
			return err
		}
	}
	u, _ := c.table.Since(c.version)
	if u.Full {
		return status.Error(codes.Unavailable, "too many changes were missed; reconnect with initial_resource_versions")
	}
	c.version = u.Version
	responses := map[string]*response{}
	for typeURL := range c.subscribed {
		r := difference(typeURL, u.Put, nil)
		for _, key := range u.Removed {
			if name, ok := strings.CutPrefix(key, prefixes[typeURL]); ok {
				r.RemovedResources = append(r.RemovedResources, name)
			}
		}
		c.answerDemands(r)
		if len(r.Resources)+len(r.RemovedResources) > 0 {
			responses[typeURL] = r
		}
	}
	return c.sendInOrder(responses)
}

// difference returns the resources of a type that a client with the given versions lacks, and those it must drop.
func difference(typeURL string, resources map[string]*Resource, has map[string]string) *response {
	out := &response{TypeUrl: typeURL}
	for _, r := range resources {
		if r.Resource.TypeUrl == typeURL && has[r.Name] != r.Version {
			out.Resources = append(out.Resources, r)
		}
	}
	for name := range has {
		if resources[prefixes[typeURL]+name] == nil {
			out.RemovedResources = append(out.RemovedResources, name)
		}
	}
	return out
}

// answerDemands answers subscriptions by name. An on-demand client is sent everything like any other, so it asks only
// for what does not exist or is on its way; but it waits for a response with that name.
func (c *session) answerDemands(r *response) {
	for _, name := range c.demanded[r.TypeUrl] {
		if resource, ok := c.table.Get(prefixes[r.TypeUrl] + name); !ok {
			r.RemovedResources = append(r.RemovedResources, name)
		} else {
			r.Resources = collect.AppendNew(r.Resources, resource)
		}
	}
	delete(c.demanded, r.TypeUrl)
}

// sendInOrder sends new policies before the workloads that refer to them, and removes old ones afterwards.
func (c *session) sendInOrder(responses map[string]*response) error {
	order := []*response{responses[AuthorizationType], responses[AddressType]}
	if p := order[0]; p != nil && order[1] != nil && len(p.RemovedResources) > 0 {
		order = append(order, &response{TypeUrl: AuthorizationType, RemovedResources: p.RemovedResources})
		p.RemovedResources = nil
	}
	for _, r := range order {
		if r != nil {
			if err := c.send(r); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *session) send(r *response) error {
	c.nonce++
	r.Nonce = strconv.FormatUint(c.nonce, 10)
	return c.stream.SendMsg(r)
}
