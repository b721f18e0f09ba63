package ecds

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/ca/closures"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/wasm/closer"
)

// Envoy reports no HTTP connection whose requests are all short. So while there are closures, which are the revocations
// that must close connections (package ca/closures), a Lua filter asks the agent about each client's certificate before
// it passes a request. It remembers the answer until the closures change.

// The answers to the filter.
const (
	answerPass   = "pass"
	answerDrain  = "drain" // pass this request, and then close the connection
	answerRefuse = "refuse"
)

// checkScript is the Lua filter. checkFilter puts the definitions of its constants before it. The function ask encodes
// a gRPC call with a BytesValue by hand. The table passes remembers the certificates that may pass. If the agent does
// not answer, requests pass, and it is asked again after 10 s. A client's proxy repeats a refused request on another
// connection.
const checkScript = `
local passes, size = {}, 0

local function ask(handle, question)
  local n = #question
  local message = string.char(10, n % 128 + 128, math.floor(n / 128) % 128 + 128, math.floor(n / 16384)) .. question
  n = #message
  local frame = string.char(0, 0, math.floor(n / 65536), math.floor(n / 256) % 256, n % 256) .. message
  local _, body = handle:httpCall(cluster, {
    [":method"] = "POST", [":path"] = method, [":authority"] = "agent", ["content-type"] = "application/grpc",
  }, frame, 2000)
  return body and body:sub(8)
end

function envoy_on_request(handle)
  local ssl = handle:streamInfo():downstreamSslConnection()
  local key, began = ssl:sha256PeerCertificateDigest(), nil
  if stolenUntil > 0 then
    began = handle:streamInfo():filterState():get(beganKey)
    if tonumber(began:match("%d+")) <= stolenUntil then key = key .. "?" end
  end
  local passesUntil = passes[key]
  if passesUntil == true or (passesUntil and os.time() < passesUntil) then return end

  local state = handle:streamInfo():filterState()
  local answer = ask(handle,
    state:get(handleKey) .. (began or state:get(beganKey)) .. " " .. ssl:urlEncodedPemEncodedPeerCertificate())
  if answer ~= "drain" and answer ~= "refuse" then
    if size >= 10000 then passes, size = {}, 0 end
    passes[key], size = answer == "pass" or os.time() + 10, size + 1
    return
  end
  local info = handle:streamInfo()
  if info.drainConnectionUponCompletion then info:drainConnectionUponCompletion() end
  if answer == "refuse" then
    local reason = "the client's certificate is revoked"
    info:dynamicMetadata():set(filter, revokedKey, reason)
    handle:respond({[":status"] = "503", [unsentHeader] = "0"}, reason)
  end
end
`

// checkFilter returns the filter for a list. It has no script if the list is empty.
func checkFilter(l *closures.List) *resource {
	lua := new(luav3.Lua)
	if !l.Empty() {
		// The Lua comment in the first line changes with the list. Envoy then loads a new script, which has forgotten
		// all answers.
		constants := fmt.Sprintf("-- %d %x\nlocal cluster, method, handleKey, beganKey, unsentHeader, stolenUntil = "+
			"%q, %q, %q, %q, %q, %d", l.Changed.UnixNano(), sha256.Sum256([]byte(strings.Join(l.Paths, " "))),
			envoy.DefaultAgentCluster,
			"/"+checkService.ServiceName+"/Check", closer.HandleKey, closer.BeganKey, envoy.UnsentHeader,
			max(l.StolenUntil.Unix(), 0))
		constants += fmt.Sprintf("\nlocal filter, revokedKey = %q, %q", closer.CheckFilter, closer.RevokedKey)
		lua.DefaultSourceCode = &corev3.DataSource{
			Specifier: &corev3.DataSource_InlineString{InlineString: constants + checkScript},
		}
	}
	config, _ := envoy.Pack(lua) // its text is ASCII
	r, _ := pack(closer.CheckFilter, scope{}, &corev3.TypedExtensionConfig{TypedConfig: config})
	return r
}

// checkFilters has the filter of the latest list, which all workloads share.
type checkFilters struct {
	mu     sync.Mutex
	list   *closures.List
	filter *resource
}

func (c *checkFilters) of(l *closures.List) *resource {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.list != l {
		c.list = l
		c.filter = checkFilter(l)
	}
	return c.filter
}

// checkService has no .proto file, because only checkScript calls it. Both of its messages are a BytesValue.
var checkService = grpc.ServiceDesc{
	ServiceName: "chancery.ecds.Peers", HandlerType: (*any)(nil),
	Streams: []grpc.StreamDesc{{StreamName: "Check", Handler: func(s any, stream grpc.ServerStream) error {
		return s.(*Server).checkPeer(stream)
	}}},
}

// checkPeer answers a question, which has a connection's handle, the value of closer.BeganKey, a space and a leaf.
func (s *Server) checkPeer(stream grpc.ServerStream) error {
	ctx := stream.Context()
	caller, w, err := s.attest(ctx)
	if err != nil {
		return err
	}
	var question wrapperspb.BytesValue
	if err := stream.RecvMsg(&question); err != nil {
		return err
	}
	var p peer
	began, leaf, _ := strings.Cut(string(question.Value[copy(p.handle[:], question.Value):]), " ")
	began, p.bound = strings.CutSuffix(began, closer.BoundSuffix)
	seconds, err := strconv.ParseInt(began, 10, 64)
	if err != nil {
		return status.Error(codes.InvalidArgument, "the question has no time")
	}
	p.began = time.Unix(seconds, 0)
	p.leaf = leaf
	answer, err := s.answer(ctx, w, p, s.logger(caller))
	if err != nil {
		return err
	}
	return stream.SendMsg(wrapperspb.Bytes([]byte(answer)))
}

// answer decides on a client's certificate, and orders its connection closed if it is revoked. A broad verdict also
// hits honest clients. Until spreadTime is over, those only have to drain their connections.
func (s *Server) answer(ctx context.Context, w *Workload, p peer, logger *slog.Logger) (string, error) {
	list, _ := s.cfg.Closures.Current()
	verdict := p.judge(list)
	deadline := list.Broadened.Add(closures.SettleTime + spreadTime)
	switch {
	case verdict.Reason == "":
		return answerPass, nil
	case verdict.Broad && time.Now().Before(deadline):
		return answerDrain, w.closeRevoked(ctx, p.handle, verdict.Reason, deadline, logger)
	}
	err := w.closeRevoked(ctx, p.handle, verdict.Reason, time.Time{}, logger)
	if verdict.Broad { // an honest client is likelier to repeat its request after a close than after an error
		clock.Sleep(ctx, 3*closeDelay)
	}
	return answerRefuse, err
}
