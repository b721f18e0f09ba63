package ecds

import (
	"bytes"
	"net/netip"
	"testing"
	"time"

	datav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/mesh/handshakes"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestReportsOfHandshakes(t *testing.T) {
	client := netip.MustParseAddrPort("10.0.0.1:0")
	server := netip.MustParseAddrPort("10.0.0.1:80")
	for _, c := range []struct {
		log  string
		edit func(*datav3.AccessLogCommon)
		want handshakes.Handshake
	}{{
		handshakes.Inbound, func(e *datav3.AccessLogCommon) { e.DownstreamTransportFailureReason = "why" },
		handshakes.Handshake{Inbound: true, Peer: client, Name: "spiffe://td/a", Failure: "why"},
	}, {
		handshakes.Outbound, func(e *datav3.AccessLogCommon) { e.UpstreamTransportFailureReason = "why" },
		handshakes.Handshake{Peer: server, Name: "cluster", Failure: "why", Unanswered: true},
	}, {
		handshakes.Outbound, func(e *datav3.AccessLogCommon) {
			e.UpstreamWireBytesReceived = 1
			e.Duration = durationpb.New(time.Second)
			e.CustomTags = map[string]string{handshakes.ServerTag: "shop/db:80", "other": "x"}
		},
		handshakes.Handshake{Peer: server, Name: "shop/db:80", Lasted: time.Second},
	}} {
		common := commonOf("a")
		common.UpstreamRemoteAddress = common.DownstreamLocalAddress
		common.UpstreamCluster = "cluster"
		c.edit(common)
		message := batchOf(messageTCP, pkitest.Must(proto.Marshal(&datav3.TCPAccessLogEntry{CommonProperties: common})))
		var got handshakes.Handshake
		v := &reviewer{workload: NewWorkload(nil), handshake: func(h handshakes.Handshake) { got = h }}
		if err := v.setLog(c.log); err != nil {
			t.Fatal(err)
		}
		err := decodeReports(bytes.NewReader(message), int64(len(message)), v.setLog, func(e *report) error {
			return v.review(t.Context(), e, false)
		})
		c.want.Began = got.Began
		if err != nil || got != c.want {
			t.Errorf("got %+v, %v; want %+v", got, err, c.want)
		}
	}
	if new(reviewer).setLog(handshakes.Inbound+"s") == nil {
		t.Error("another name is accepted")
	}
}
