package ecds

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	datav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/wasm/closer"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// notUTF8 stands for invalid bytes, which the generated code refuses to encode.
const notUTF8 = "<bad>"

type httpEntry = datav3.HTTPAccessLogEntry

func certificateOf(accounts ...string) *datav3.TLSProperties_CertificateProperties {
	c := new(datav3.TLSProperties_CertificateProperties)
	for _, a := range accounts {
		c.SubjectAltName = append(c.SubjectAltName, &datav3.TLSProperties_CertificateProperties_SubjectAltName{
			San: &datav3.TLSProperties_CertificateProperties_SubjectAltName_Uri{Uri: "spiffe://td/" + a},
		})
	}
	return c
}

func commonOf(accounts ...string) *datav3.AccessLogCommon {
	address := &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: &corev3.SocketAddress{
		Address: "10.0.0.1", PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: 80},
	}}}
	return &datav3.AccessLogCommon{
		DownstreamLocalAddress: address, DownstreamDirectRemoteAddress: address, DownstreamRemoteAddress: address,
		SampleRate: 1, TlsProperties: &datav3.TLSProperties{PeerCertificateProperties: certificateOf(accounts...)},
		FilterStateObjects: map[string]*anypb.Any{
			closer.HandleKey: pkitest.Must(anypb.New(wrapperspb.Bytes([]byte("twelve bytes")))),
		},
	}
}

// encodeRequest returns the report of an account's request.
func encodeRequest(account string, edit func(*httpEntry)) []byte {
	e := &httpEntry{CommonProperties: commonOf(account), Request: &datav3.HTTPRequestProperties{
		Authority: "web", Path: "/a", RequestHeaders: map[string]string{":method": "GET"},
	}}
	if edit != nil {
		edit(e)
	}
	return bytes.ReplaceAll(pkitest.Must(proto.Marshal(e)), []byte(notUTF8), []byte("\xff\xfe\x00\xc0\x80"))
}

func nest(number protowire.Number, content ...[]byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), slices.Concat(content...))
}

func batchOf(kind protowire.Number, entries ...[]byte) []byte {
	var all [][]byte
	for _, e := range entries {
		all = append(all, nest(logEntry, e))
	}
	return nest(kind, all...)
}

func withMetadata(filter string, claims map[string]any) func(*httpEntry) {
	return func(e *httpEntry) {
		value := pkitest.Must(structpb.NewStruct(map[string]any{"payload": claims}))
		e.CommonProperties.Metadata = &corev3.Metadata{FilterMetadata: map[string]*structpb.Struct{filter: value}}
	}
}

// denying returns a set that denies the account mallory by its rule 0, and then each given FIELD=VALUE.
func denying(mode policy.Mode, matches ...string) *policy.Set {
	a := &policy.Authorization{Ref: policy.Ref{Kind: "AuthorizationPolicy", Name: "p"}, Action: policy.Deny}
	for _, m := range append([]string{"principal=td/mallory"}, matches...) {
		name, value, _ := strings.Cut(m, "=")
		a.Rules = append(a.Rules, policy.Rule{When: policy.Clause{{
			Field: policy.Field(name), Values: []policy.Value{policy.StringValue(value)},
		}}})
	}
	return &policy.Set{
		Mesh: policy.Mesh{TrustDomains: []string{"td"}}, Peer: policy.PeerModes{Mode: mode},
		Authorizations: []*policy.Authorization{a},
	}
}

// reasons returns the reason to close for each report of a message.
func reasons(t *testing.T, set *policy.Set, message []byte) (all []string) {
	t.Helper()
	p := &policies{effective: pkitest.Must(policy.NewEffective(set))}
	err := decodeReports(bytes.NewReader(message), int64(len(message)), func(string) error { return nil },
		func(e *report) error {
			o := e.open(scope{})
			if (*policies)(nil).reasonToClose(e, o, true)+new(policies).reasonToClose(e, o, true) != "" {
				t.Error("closed without policies")
			}
			all = append(all, p.reasonToClose(e, o, false))
			return nil
		})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func hasReason(got, want string) bool {
	return strings.Contains(got, want) && (got == "") == (want == "")
}

func TestNoReportAffectsAnother(t *testing.T) {
	huge := strings.Repeat("x", 1<<20)
	byRequest := denying(policy.Permissive, "path=/", "requestPrincipal=issuer/eve", "method=PUT", "host=admin",
		string(policy.FieldSNI)+"=old")
	token := func(subject string) func(*httpEntry) {
		return withMetadata(envoy.TokenMetadata, map[string]any{"iss": "issuer", "sub": subject})
	}
	peer := func(accounts ...string) func(*httpEntry) {
		return func(e *httpEntry) { e.CommonProperties = commonOf(accounts...) }
	}
	for name, c := range map[string]struct {
		edit                  func(*httpEntry)
		byRequest, byIdentity string // the reasons for an allowed client, under each set
	}{
		"ordinary":      {},
		"denied path":   {edit: func(e *httpEntry) { e.Request.Path = "/?token=secret" }, byRequest: "rule 1"},
		"no path":       {edit: func(e *httpEntry) { e.Request.Path = "*" }},
		"allowed token": {edit: token("alice")},
		"denied token":  {edit: token("eve"), byRequest: "rule 2"},
		"denied method": {edit: func(e *httpEntry) { e.Request.RequestHeaders[":method"] = "PUT" }, byRequest: "rule 3"},
		"denied host":   {edit: func(e *httpEntry) { e.Request.Authority = "admin" }, byRequest: "rule 4"},
		"denied SNI": {
			edit: func(e *httpEntry) { e.CommonProperties.TlsProperties.TlsSniHostname = "old" }, byRequest: "rule 5",
		},
		"invalid bytes": {edit: func(e *httpEntry) {
			r := e.Request
			c := e.CommonProperties
			r.RequestId = notUTF8
			r.UserAgent = notUTF8
			r.Authority = notUTF8
			r.Path = "/a?" + notUTF8
			r.RequestHeaders[":method"] = notUTF8
			c.StreamId = notUTF8
			c.TlsProperties.TlsSniHostname = notUTF8
			c.TlsProperties.PeerCertificateProperties.Subject = notUTF8
			withMetadata(notUTF8, map[string]any{notUTF8: notUTF8})(e)
		}},
		"huge unused fields": {edit: func(e *httpEntry) {
			e.Request.UserAgent = huge
			e.Request.RequestHeaders[huge] = huge
			e.CommonProperties.StreamId = huge
			e.CommonProperties.TlsProperties.PeerCertificateProperties.Subject = huge
			withMetadata("other", map[string]any{"sub": huge})(e)
		}},
		"huge path":     {edit: func(e *httpEntry) { e.Request.Path = "/" + huge }, byRequest: undecided},
		"huge host":     {edit: func(e *httpEntry) { e.Request.Authority = huge }, byRequest: undecided},
		"huge method":   {edit: func(e *httpEntry) { e.Request.RequestHeaders[":method"] = huge }, byRequest: undecided},
		"huge token":    {edit: token(huge), byRequest: undecided},
		"invalid token": {edit: token(notUTF8), byRequest: undecided},
		"huge SNI": {
			func(e *httpEntry) { e.CommonProperties.TlsProperties.TlsSniHostname = huge }, undecided, undecided,
		},
		"no address":    {func(e *httpEntry) { e.CommonProperties.DownstreamLocalAddress = nil }, undecided, undecided},
		"huge URI":      {peer(huge), undecided, undecided},
		"second URI":    {peer("alice", "mallory"), "rule 0", "rule 0"},
		"too many URIs": {peer(slices.Repeat([]string{"alice"}, maxIdentities+1)...), undecided, undecided},
	} {
		message := batchOf(messageHTTP, encodeRequest("mallory", nil), encodeRequest("alice", c.edit),
			encodeRequest("mallory", c.edit), encodeRequest("alice", nil), encodeRequest("mallory", nil))
		for set, want := range map[*policy.Set]string{byRequest: c.byRequest, denying(policy.Permissive): c.byIdentity} {
			got := reasons(t, set, message)
			if len(got) != 5 || !hasReason(got[0], "rule 0") || !hasReason(got[1], want) || got[2] == "" ||
				got[3] != "" || got[4] != got[0] {
				t.Errorf("%s, %d rules: %q; want %q for the second", name, len(set.Authorizations[0].Rules), got, want)
			}
		}
	}
}

func TestOnlyAHandshakeInProgressIsNotDecided(t *testing.T) {
	tcp := func(age time.Duration, received uint64) []byte {
		e := &datav3.TCPAccessLogEntry{
			CommonProperties: commonOf(), ConnectionProperties: &datav3.ConnectionProperties{ReceivedBytes: received},
		}
		e.CommonProperties.Duration = durationpb.New(age)
		return pkitest.Must(proto.Marshal(e))
	}
	message := slices.Concat(
		batchOf(messageTCP, tcp(closer.HandshakeTimeout, 0), tcp(2*closer.HandshakeTimeout, 0), tcp(0, 1)),
		batchOf(messageHTTP, encodeRequest("", func(e *httpEntry) { e.CommonProperties = commonOf() })))
	if got := reasons(t, denying(policy.Strict), message); len(got) != 4 || got[0] != "" || slices.Contains(got[1:], "") {
		t.Errorf("clients without a certificate, under STRICT: %q", got)
	}
	if got := reasons(t, denying(policy.Permissive), message); strings.Join(got, "") != "" {
		t.Errorf("clients without a certificate, under PERMISSIVE: %q", got)
	}
}

func FuzzReports(f *testing.F) {
	good := encodeRequest("alice", withMetadata(envoy.TokenMetadata, map[string]any{"sub": notUTF8}))
	for _, seed := range [][]byte{nil, good, good[:len(good)-1], append(good, 0x0b), bytes.Repeat([]byte{0xff}, 11)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, entry []byte) {
		set := denying(policy.Permissive, "path=/admin")
		reasons(t, set, entry)
		for _, kind := range []protowire.Number{messageHTTP, messageTCP} {
			got := reasons(t, set, batchOf(kind, entry, encodeRequest("mallory", nil)))
			if len(got) != 2 || !hasReason(got[1], "rule 0") {
				t.Errorf("%q", got)
			}
		}
		got := reasons(t, set, batchOf(messageHTTP, entry, encodeRequest("alice", nil)))
		if len(got) != 2 || got[1] != "" {
			t.Errorf("%q", got)
		}
	})
}

func TestLargeMessagesTakeLittleMemory(t *testing.T) {
	const n = 200
	entry := nest(logEntry, encodeRequest("alice", func(e *httpEntry) { e.Request.UserAgent = strings.Repeat("x", 1<<20) }))
	prefix := protowire.AppendVarint(protowire.AppendTag(nil, messageHTTP, protowire.BytesType), uint64(n*len(entry)))
	parts := []io.Reader{bytes.NewReader(prefix)}
	for range n - 1 { // the stream breaks before the last
		parts = append(parts, bytes.NewReader(entry))
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	count := 0
	err := decodeReports(io.MultiReader(parts...), int64(len(prefix)+n*len(entry)), nil,
		func(*report) error { count++; return nil })
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; count != n-1 || allocated > 10<<20 ||
		!errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("%d reports, %d bytes allocated: %v", count, allocated, err)
	}
}

func TestUndecidedConnectionsAreClosedAndLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		w := NewWorkload(nil)
		pkitest.Must(w.Enforce(denying(policy.Permissive, "path=/admin")))
		v := &reviewer{workload: w, logger: limits.Logger(slog.New(slog.NewTextHandler(&log, nil)), "proxy")}
		long := strings.Repeat("secret", maxRequestBytes/5)
		review := func(n int, backlog bool, edit func(*httpEntry)) (closed bool) {
			message := batchOf(messageHTTP, encodeRequest("alice", edit))
			h := closer.Handle{byte(n)}
			err := decodeReports(bytes.NewReader(message), int64(len(message)), nil, func(e *report) error {
				e.handle = h
				return v.review(t.Context(), e, backlog)
			})
			w.mu.Lock()
			defer w.mu.Unlock()
			return err == nil && w.closing.handles[h]
		}
		heavy := func(e *httpEntry) { e.Request.UserAgent = long }
		if review(0, false, heavy) || review(0, true, nil) || !review(0, true, heavy) {
			t.Error("a backlog must close the heavy requests, and only those")
		}
		if review(1, false, func(e *httpEntry) { e.CommonProperties.FilterStateObjects = nil }) ||
			!strings.Contains(log.String(), "filter_state_objects_to_log") {
			t.Errorf("without a handle: %s", &log)
		}
		for n := 1; n < 100; n++ {
			if !review(n, false, func(e *httpEntry) { e.Request.Path = "/" + long }) {
				t.Fatal("a path that is too long to check keeps its connection")
			}
		}
		if n := strings.Count(log.String(), "cannot be checked"); n == 0 || n > 20 || strings.Contains(log.String(), "secret") {
			t.Errorf("%d records: %.2000s", n, &log)
		}
		time.Sleep(closeDelay)
	})
}

// More connections are denied than fit into one update, each has many streams, and the proxy reads slowly.
func TestNoOrderIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const connections, reason = 20_000, 255
		w := NewWorkload(nil)
		pkitest.Must(w.Enforce(denying(policy.Permissive)))
		s := pkitest.Must(New(Config{}))
		sub := s.newSubscription(w, socket.Peer{})
		w.join(sub)
		if err := sub.Replace([]string{closer.Filter}); err != nil {
			t.Fatal(err)
		}
		go func() {
			for n := range 3 * connections {
				var h closer.Handle
				binary.BigEndian.PutUint32(h[:], uint32(n/3))
				pkitest.Must(w.close(t.Context(), h, strings.Repeat("~", reason)))
			}
		}()
		orders := 0
		for range 8 {
			time.Sleep(maxUnsent / 2)
			p, _ := w.current()
			for _, r := range s.compare(sub, p).Changed {
				orders += bytes.Count(r.Packed.GetValue(), bytes.Repeat([]byte("~"), reason))
			}
		}
		// A connection whose streams span two updates is in both.
		if orders < connections || orders > connections+8 {
			t.Errorf("%d orders for %d connections", orders, connections)
		}
	})
}
