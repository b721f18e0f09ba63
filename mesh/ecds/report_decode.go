package ecds

import (
	"io"
	"net/netip"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/chancery-project/chancery/mesh/handshakes"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/wasm/closer"
	"github.com/chancery-project/chancery/trust"
)

// Envoy copies several request headers into each report, whatever their size and bytes, and a message holds as many
// reports as have accumulated. So a message is never decoded as a whole.

const (
	// maxRequestBytes limits a request's method, host, path and token claims together. It is above Envoy's default
	// limit on all headers.
	maxRequestBytes = 64 << 10
	// maxNameBytes limits an address, a server name or a URI. It is the length of the longest SPIFFE ID.
	maxNameBytes = 2048
	// maxIdentities limits the SPIFFE IDs of one certificate. An X509-SVID has exactly one.
	maxIdentities = 8
	// maxLeafBytes limits a peer's URL-encoded certificate. One with ML-DSA-87 takes about 12 KiB.
	maxLeafBytes = 64 << 10
	// decoderBytes bounds the memory for decoding a message.
	decoderBytes = wireBuffer + max(maxRequestBytes, maxLeafBytes) + 2*(maxIdentities+1)*maxNameBytes
)

// Field numbers of envoy.service.accesslog.v3.StreamAccessLogsMessage and the messages in it.
const (
	messageIdentifier, messageHTTP, messageTCP = 1, 2, 3
	identifierLogName, logEntry                = 2, 1
	entryCommon, entryConnection, entryRequest = 1, 2, 3
	connectionReceived                         = 1
	requestAuthority, requestPath              = 3, 5
	requestHeaders                             = 13

	commonRemote, commonLocal, commonDirect        = 2, 3, 20
	commonTLS, commonStart, commonMetadata         = 4, 5, 17
	commonFilterState, commonDuration              = 21, 23
	commonUpstream, commonCluster                  = 13, 15
	commonTags, commonUpstreamReceived             = 22, 32
	commonUpstreamFailure, commonDownstreamFailure = 18, 28

	addressSocket, socketIP, socketPort = 1, 2, 3
	tlsServerName, tlsLocal, tlsPeer    = 3, 4, 5
	certificateName, certificateSubject = 1, 2
	nameURI, metadataFilters            = 1, 1
	anyValue, wrappedValue              = 2, 1
	mapKey                              = 1
	timeSeconds, timeNanos              = 1, 2
)

// report is what policies need of the report on one open connection or request.
type report struct {
	size      int64 // of its encoding
	handle    closer.Handle
	hasHandle bool
	start     time.Time // by the wall clock; zero if absent
	age       time.Duration
	received  bool // a TCP connection has passed data from the client

	markHandle closer.Handle
	markable   bool
	mark       closer.Mark // only its Shown and Time

	source, remote, destination netip.AddrPort
	tls                         bool
	serverName                  string
	local, peer                 certificate
	caller                      policy.Peer // from ztunnel's header
	leaf                        string      // the peer's certificate, from closer.LeafTag; "-" before the handshake

	// These are for reports of handshakes.
	upstream                           netip.AddrPort
	cluster, server                    string
	answered                           bool // the server has sent data
	upstreamFailure, downstreamFailure string

	request *policy.Request // nil for a TCP connection
	room    int64           // what is left of maxRequestBytes

	// These say why a part is missing. They never contain what the client sent.
	badConnection, badRequest string
}

// certificate is what a report shows of a certificate.
type certificate struct {
	present bool
	ids     []trust.ID
}

// decodeReports reads a message of the access log service. It calls named with the name of the log, if the message has
// one, and each with every report. It fails only if the input or a callback does.
func decodeReports(message io.Reader, size int64, named func(string) error, each func(*report) error) error {
	r := newWireReader(message, size)
	for f := range r.fields(field{size: size}) {
		switch f.number {
		case messageIdentifier:
			name := ""
			r.find(f, func(f field) { name = r.text(f, maxNameLen) }, identifierLogName)
			if r.err == nil {
				r.err = named(name)
			}
		case messageHTTP, messageTCP:
			r.find(f, func(entry field) {
				if e := decodeReport(r, entry, f.number == messageHTTP); r.err == nil {
					r.err = each(e)
				}
			}, logEntry)
		}
	}
	return r.err
}

// decodeReport reads one log entry. Its problems are recorded in the report, so that the connection can still be
// closed.
func decodeReport(r *wireReader, entry field, http bool) *report {
	e := &report{size: entry.size, room: maxRequestBytes}
	if http {
		e.request = new(policy.Request)
	}
	r.malformed = false
	for f := range r.fields(entry) {
		switch {
		case f.number == entryCommon:
			e.readCommon(r, f)
		case f.number == entryRequest && http:
			e.readRequest(r, f)
		case f.number == entryConnection && !http:
			r.find(f, func(f field) { e.received = f.value > 0 }, connectionReceived)
		}
	}
	if r.malformed {
		e.badConnection = "the proxy's report is malformed"
	} else if !e.source.IsValid() || !e.destination.IsValid() {
		e.badConnection = "the proxy's report has no IP addresses"
	}
	return e
}

func (e *report) readCommon(r *wireReader, common field) {
	for f := range r.fields(common) {
		switch f.number {
		case commonRemote:
			e.remote = readAddress(r, f)
		case commonLocal:
			e.destination = readAddress(r, f)
		case commonDirect:
			e.source = readAddress(r, f)
		case commonTLS:
			e.readTLS(r, f)
		case commonUpstream:
			e.upstream = readAddress(r, f)
		case commonCluster:
			e.cluster = r.text(f, maxNameBytes)
		case commonTags:
			e.readTag(r, f)
		case commonUpstreamReceived:
			e.answered = f.value > 0
		case commonUpstreamFailure:
			e.upstreamFailure = r.text(f, maxNameBytes)
		case commonDownstreamFailure:
			e.downstreamFailure = r.text(f, maxNameBytes)
		case commonDuration:
			e.age = readDuration(r, f)
		case commonStart:
			e.start = time.Unix(0, 0).Add(readDuration(r, f))
		case commonMetadata:
			r.find(f, func(entry field) {
				r.lookUp(entry, envoy.TokenMetadata, func(f field) { e.readToken(r, f) })
			}, metadataFilters)
		case commonFilterState:
			e.readState(r, f)
		}
	}
}

// readTag reads an entry of the custom tags.
func (e *report) readTag(r *wireReader, entry field) {
	var key string
	for f := range r.fields(entry) {
		switch {
		case f.number == mapKey:
			key = r.text(f, maxNameBytes)
		case key == handshakes.ServerTag:
			e.server = r.text(f, maxNameBytes)
		case key == closer.LeafTag && f.size > maxLeafBytes:
			e.leaf = "too long" // which is no certificate
		case key == closer.LeafTag:
			e.leaf = r.text(f, maxLeafBytes)
		}
	}
}

// readState reads an entry of the filter state.
func (e *report) readState(r *wireReader, entry field) {
	var key, value string
	for f := range r.fields(entry) {
		if f.number == mapKey {
			key = r.text(f, maxNameBytes)
		} else {
			r.find(f, func(f field) { value = r.text(f, maxNameBytes) }, anyValue, wrappedValue)
		}
	}
	switch key {
	case closer.HandleKey:
		e.hasHandle = copy(e.handle[:], value) == len(e.handle) && len(value) == len(e.handle)
	case closer.MarkHandleKey:
		e.markable = copy(e.markHandle[:], value) == len(e.markHandle) && len(value) == len(e.markHandle)
	case closer.MarkKey:
		e.mark = closer.ParseMark(value)
	case envoy.WaypointPeerKey:
		e.caller.ID, _ = trust.ParseID(value)
	case envoy.WaypointSourceKey:
		e.caller.Source, _ = netip.ParseAddr(value)
	}
}

// readDuration reads a Duration, or a Timestamp as the time since 1970.
func readDuration(r *wireReader, message field) (d time.Duration) {
	for f := range r.fields(message) {
		switch f.number {
		case timeSeconds:
			d += time.Duration(f.value) * time.Second
		case timeNanos:
			d += time.Duration(f.value)
		}
	}
	return d
}

func readAddress(r *wireReader, address field) netip.AddrPort {
	var ip netip.Addr
	var port uint16
	r.find(address, func(socket field) {
		for f := range r.fields(socket) {
			switch f.number {
			case socketIP:
				ip, _ = netip.ParseAddr(r.text(f, maxNameBytes))
			case socketPort:
				port = uint16(f.value)
			}
		}
	}, addressSocket)
	return netip.AddrPortFrom(ip.Unmap().WithZone(""), port) // no network contains an address with a zone
}

func (e *report) readTLS(r *wireReader, tls field) {
	e.tls = true
	for f := range r.fields(tls) {
		switch f.number {
		case tlsServerName:
			if f.size > maxNameBytes {
				e.badConnection = "its server name is too long"
			}
			e.serverName = r.text(f, maxNameBytes)
		case tlsLocal:
			e.local = e.readCertificate(r, f)
		case tlsPeer:
			e.peer = e.readCertificate(r, f)
		}
	}
}

func (e *report) readCertificate(r *wireReader, properties field) (c certificate) {
	addURI := func(f field) {
		id, err := trust.ParseID(r.text(f, maxNameBytes))
		if f.size > maxNameBytes || (err == nil && len(c.ids) == maxIdentities) {
			e.badConnection = "a certificate has too many or too long URIs"
		} else if err == nil {
			c.ids = append(c.ids, id)
		}
	}
	for f := range r.fields(properties) {
		hasSubject := f.number == certificateSubject && f.size > 0
		c.present = c.present || f.number == certificateName || hasSubject
		if f.number == certificateName {
			r.find(f, addURI, nameURI)
		}
	}
	return c
}

func (e *report) readRequest(r *wireReader, request field) {
	for f := range r.fields(request) {
		switch f.number {
		case requestAuthority:
			e.request.Host = string(e.take(r, f))
		case requestPath:
			e.request.Path = string(e.take(r, f))
		case requestHeaders:
			r.lookUp(f, ":method", func(f field) { e.request.Method = string(e.take(r, f)) })
		}
	}
}

// readToken reads the claims of a verified JWT from the metadata of Envoy's JWT filter.
func (e *report) readToken(r *wireReader, metadata field) {
	if e.request == nil {
		return
	}
	token := new(structpb.Struct)
	if proto.Unmarshal(e.take(r, metadata), token) != nil {
		e.badRequest = "its token's claims are not valid UTF-8, or are nested too deeply"
		return
	}
	e.request.Claims = envoy.Claims(&corev3.Metadata{
		FilterMetadata: map[string]*structpb.Struct{envoy.TokenMetadata: token},
	})
}

// take reads an attribute of the request, if there is room for it.
func (e *report) take(r *wireReader, f field) []byte {
	data, ok := r.content(f, e.room)
	e.room -= int64(len(data))
	if !ok {
		e.badRequest = "its method, host, path and token's claims exceed 64 KiB"
	}
	return data
}
