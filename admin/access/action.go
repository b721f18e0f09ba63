package access

import (
	"cmp"
	"context"
	"encoding/json"
	"path"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/text"
)

// This file audits changes. The code that makes a change first announces its intent in the audit log. The
// audit.AdminRequest in the context adds a description to that record, and writes the outcome in a second one.

// Perform runs a change that is not an RPC, and audits its outcome. The audit records that do announces carry name,
// target and change.
func Perform(ctx context.Context, name, target, change string, do func(context.Context) error) error {
	d := audit.Description{Action: name, Target: target, Change: change, Outcome: audit.OutcomePending}
	request := &audit.AdminRequest{Describe: func() audit.Description { return d }}
	err := do(audit.WithRequest(ctx, request))
	conclude(request, err)
	return err
}

// requestKey is the context key of a *any that receives a unary call's request. The guard runs before the request is
// decoded, so confining.RegisterService stores it there later.
type requestKey struct{}

// perform runs the handler of an RPC and audits its outcome. *message is the request, once the handler has read it.
//
// A change that fails before it has announced its intent gets a single record. That record omits the request, which may
// contain a secret that was put in the wrong field.
func (g *Guard) perform(ctx context.Context, method string, message *any, do func(context.Context) error) error {
	request := &audit.AdminRequest{Describe: func() audit.Description { return describe(method, *message) }}
	err := do(audit.WithRequest(ctx, request))
	if announced := conclude(request, err); !announced && err != nil &&
		request.Describe().Outcome == audit.OutcomePending {
		caller, _ := CallerOf(ctx)
		_ = g.log.AppendAsync(audit.Record{ // the log reports its own errors
			Event: audit.Admin, Actor: caller.Name, Action: path.Base(method), Outcome: audit.OutcomeFailed,
			Detail: "error: " + status.Code(err).String(),
		})
	}
	return err
}

// conclude records the outcome that err implies, and reports whether the request had announced an intent. After a
// timeout or a similar error the change may still have been stored, so its outcome is unknown.
func conclude(request *audit.AdminRequest, err error) (announced bool) {
	switch s := status.Convert(err); s.Code() {
	case codes.OK:
		return request.Conclude(audit.OutcomeSucceeded, "")
	case codes.Unknown, codes.Unavailable, codes.DeadlineExceeded, codes.Canceled, codes.Internal:
		return request.Conclude(audit.OutcomeUnknown, "error: "+s.Message())
	default:
		return request.Conclude(audit.OutcomeFailed, "error: "+s.Message())
	}
}

// targetFields are the fields that may name what a request is about. The first one that is set is used.
var targetFields = []string{"name", "spiffe_id", "id", "identity", "serial", "node", "trust_domain", "to_domain"}

// userInfo matches the part of a URL that may hold a password, such as "://user:secret@".
var userInfo = text.NewPattern(`://[^/"]*@`)

// describe returns the audit fields of an RPC. Its change is the request as JSON, without files such as CSRs.
func describe(method string, request any) audit.Description {
	r := audit.Description{Action: path.Base(method), Outcome: audit.OutcomeRead}
	if need, _ := roles.RoleFor(method); need < roles.Admin { // only admins may make changes, so this is a read
		return r
	}
	r.Outcome = audit.OutcomePending
	m, ok := request.(proto.Message)
	if !ok {
		return r
	}
	plain := m.ProtoReflect().New()
	for field, value := range m.ProtoReflect().Range {
		if field.Kind() != protoreflect.BytesKind {
			plain.Set(field, value)
		}
	}
	var fields map[string]any
	data, _ := protojson.MarshalOptions{UseProtoNames: true}.Marshal(plain.Interface())
	if json.Unmarshal(data, &fields) == nil && len(fields) > 0 {
		data, _ = json.Marshal(fields) // protojson varies its spacing
		r.Change = userInfo().ReplaceAllString(string(data), "://xxxxx@")
	}
	if fields["dry_run"] == true {
		r.Outcome = audit.OutcomeDryRun
	}
	if predicate, ok := fields["predicate"].(map[string]any); ok {
		fields = predicate
	}
	for _, name := range targetFields {
		value, _ := fields[name].(string)
		r.Target = cmp.Or(r.Target, value)
	}
	return r
}
