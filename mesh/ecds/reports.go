package ecds

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"net/netip"
	"strings"
	"time"

	alsv3 "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/ca/closures"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/mesh/handshakes"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/wasm/closer"
	"github.com/chancery-project/chancery/trust"
)

const (
	// A message above backlogBytes means that reports arrive faster than they can be read. The connections whose
	// reports exceed heavyBytes are then closed, or they would delay the decisions on all others. An ordinary report
	// takes about 1 KiB.
	backlogBytes, heavyBytes = 64 << 20, 16 << 10

	// handshakeGrace is the age up to which a TLS connection without a client certificate may still be in its
	// handshake. It ends between the first report after closer.HandshakeTimeout and the second.
	handshakeGrace = closer.HandshakeTimeout + 5*time.Second

	// maxReportDelay is the longest that a report is taken to have waited in the proxy.
	maxReportDelay = 20 * time.Second

	// undecided starts the reason for closing a connection that the policies may allow.
	undecided = "it cannot be checked against the policies: "
)

// reports is Envoy's access log service. A proxy reports each open TCP connection and HTTP request to it periodically,
// and is ordered to close those that the policies now deny. The service keeps nothing about a connection, so it needs
// no recovery after a restart.
type reports struct {
	alsv3.UnimplementedAccessLogServiceServer
	server *Server
}

// StreamAccessLogs reads a proxy's reports. The log's name is closer.Filter, with a scope as in other filters' names.
func (r reports) StreamAccessLogs(stream alsv3.AccessLogService_StreamAccessLogsServer) error {
	ctx := stream.Context()
	peer, w, err := r.server.attest(ctx)
	if err != nil {
		return err
	}
	v := &reviewer{workload: w, logger: r.server.logger(peer), closures: r.server.cfg.Closures}
	if record := r.server.cfg.Handshake; record != nil {
		v.handshake = func(h handshakes.Handshake) { record(peer, h) }
	}
	for {
		err := limits.ReceiveIncrementally(stream, func(message io.Reader, size int64) error {
			limits.Keep(ctx, int(min(size, decoderBytes)))
			defer limits.Keep(ctx, 0)
			return decodeReports(message, size, v.setLog, func(e *report) error {
				return v.review(ctx, e, size > backlogBytes)
			})
		})
		if errors.Is(err, io.EOF) {
			return stream.SendAndClose(new(alsv3.StreamAccessLogsResponse))
		} else if err != nil {
			return err
		}
	}
}

// reviewer decides the reports of one stream.
type reviewer struct {
	workload *Workload
	logger   *slog.Logger
	in       scope

	peerLog  string // the log's name if it reports the certificates of peers
	closures *closures.Tracker

	handshakeLog string                     // the log's name if it reports handshakes
	handshake    func(handshakes.Handshake) // may be nil
}

// setLog takes the log's name, which only the first message has.
func (v *reviewer) setLog(name string) error {
	if name == handshakes.Inbound || name == handshakes.Outbound {
		v.handshakeLog = name
		return nil
	}
	if name == closer.PeersLog || name == closer.BoundPeersLog {
		v.peerLog = name
		return nil
	}
	var filter string
	filter, v.in, _ = parse(name)
	if filter != closer.Filter {
		return status.Errorf(codes.InvalidArgument, "log_name %.100q is not %s[@PORT]", name, closer.Filter)
	}
	return nil
}

// review handles one report, according to the stream's log. For the policies' log, it orders the connection closed if
// they forbid it. backlog says that the report's message exceeds backlogBytes.
func (v *reviewer) review(ctx context.Context, e *report, backlog bool) error {
	if v.handshakeLog != "" {
		if v.handshake != nil {
			v.handshake(v.handshakeOf(e))
		}
		return nil
	}
	if v.peerLog != "" {
		return v.reviewPeer(ctx, e)
	}
	if !e.hasHandle {
		v.logger.Warn("a proxy reports connections that cannot be closed; it needs the network filter " +
			closer.Filter + ", and " + closer.HandleKey + " in filter_state_objects_to_log")
		return nil
	}
	p, _ := v.workload.current()
	o := e.open(v.in)
	reason := p.reasonToClose(e, o, backlog)
	if reason == "" {
		v.workload.reviewDryRun(p, e, o)
		return nil
	}
	if fresh, err := v.workload.close(ctx, e.handle, reason); !fresh {
		return err
	}
	level := slog.LevelInfo
	message := "closing a connection that the policies deny"
	if strings.HasPrefix(reason, undecided) {
		level = slog.LevelWarn
		message = "closing a connection that cannot be checked against the policies"
	}
	v.logger.Log(ctx, level, message, "workload", p.effective.Set().Workload.String(), "port", o.Destination.Port(),
		"client", o.Peer.Source.String(), "identity", o.Peer.ID.String(),
		"reason", strings.TrimPrefix(reason, undecided))
	return nil
}

// reasonToClose returns why a reported connection must be closed, or "". p may be nil: an agent without policies closes
// nothing.
func (p *policies) reasonToClose(e *report, o *open, backlog bool) string {
	switch {
	case p == nil || p.effective == nil:
		return ""
	case e.badConnection != "":
		return undecided + e.badConnection
	case e.badRequest != "" && p.testsRequests():
		return undecided + e.badRequest
	// The handshake may not have finished, so the missing certificate proves nothing yet.
	case e.tls && !e.peer.present && e.request == nil && !e.received && e.age < handshakeGrace:
		return ""
	}
	if reason := p.forbids(o); reason != "" {
		return reason
	}
	for _, id := range e.peer.ids[min(1, len(e.peer.ids)):] { // a rule in Envoy matches any of them
		other := *o
		other.Peer.ID = id
		if reason := p.forbids(&other); reason != "" {
			return reason
		}
	}
	if backlog && e.size > heavyBytes {
		return undecided + "the proxy reports more than the agent can read, and this request's headers exceed 16 KiB"
	}
	return ""
}

// open is an open connection or request, as far as its report shows it.
type open struct {
	policy.Query
	local   trust.ID // the identity that the proxy presented, if any
	unknown unknowns
	began   time.Time
}

// open converts a report into a policy query, and notes which attributes the report lacks.
func (e *report) open(in scope) *open {
	o := &open{local: e.local.first(), began: e.began(time.Now()), Query: policy.Query{
		Capability: policy.TCP, Destination: e.destination, Service: in.service,
		Peer: policy.Peer{
			ID: e.peer.first(), TLS: e.tls, ServerName: e.serverName, Source: e.source.Addr(), Remote: e.remote.Addr(),
		},
	}}
	if in.port != 0 {
		o.Destination = netip.AddrPortFrom(o.Destination.Addr(), in.port)
	}
	if in.ztunnel {
		o.Peer.ID = e.caller.ID
		o.Peer.Source = e.caller.Source
	}
	o.unknown.serverName = !e.tls // Envoy reports no server name for TLS that it does not terminate
	o.unknown.dnsName = e.tls && o.Peer.ID.IsZero()
	if e.request == nil {
		return o
	}
	o.Capability = policy.HTTP
	o.Request = new(*e.request)
	if !strings.HasPrefix(o.Request.Path, "/") { // CONNECT, or OPTIONS *
		o.Request.Path = "/"
		o.unknown.path = true
	}
	o.unknown.token = o.Request.Claims == nil // the request may have begun before its token was verified by any rule
	return o
}

// began returns when the connection or request began, on the monotonic clock. The wall clock only tells how long the
// report has waited, so a jump of it moves the result by at most maxReportDelay.
func (e *report) began(now time.Time) time.Time {
	var delay time.Duration
	if !e.start.IsZero() {
		delay = min(max(now.Sub(e.start.Add(e.age)), 0), maxReportDelay)
	}
	return now.Add(-e.age - delay)
}

// handshakeOf returns what the report of a connection or request shows of its handshake.
func (v *reviewer) handshakeOf(e *report) handshakes.Handshake {
	h := handshakes.Handshake{Inbound: v.handshakeLog == handshakes.Inbound, Began: e.began(time.Now()), Lasted: e.age}
	if p, _ := v.workload.current(); p != nil && p.effective != nil {
		w := p.effective.Set().Workload
		h.Proxy = w.Namespace + "/sa/" + w.ServiceAccount
	}
	if h.Inbound {
		h.Peer = netip.AddrPortFrom(e.source.Addr(), 0)
		h.Failure = e.downstreamFailure
		if id := e.peer.first(); !id.IsZero() {
			h.Name = id.String()
		}
		return h
	}
	h.Peer = e.upstream
	h.Name = cmp.Or(e.server, e.cluster)
	h.Failure = e.upstreamFailure
	h.Unanswered = !e.answered
	return h
}

func (c certificate) first() trust.ID {
	if len(c.ids) == 0 {
		return trust.ID{}
	}
	return c.ids[0]
}
