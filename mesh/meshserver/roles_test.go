package meshserver

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/server/adminapi/scope"
)

// The calls of each role, with a service and its methods on a line. An upgrade gives a new call to everyone who has the
// role. So if it lets a scoped admin or a viewer obtain more identities, it needs a config key that is off by default.
const (
	scopedCalls = `
		Access: RefreshAdminCertificate WhoAmI
		Admin: ListPolicies ListReplicas ListRevocations Restore Revoke
		Inspection: InspectWorkload ListIdentities
		Machines: AllowMachine CreateJoinToken DeleteJoinToken EvictMachine GetCAPin ListJoinTokens ListMachines
		Mint: MintSVID
		Operator: DescribeServer ListSVIDs PlanRevocation
		Registrations: ApplyRegistrations CreateRegistration DeleteRegistration ListRegistrations UpdateRegistration
		Relay: Call
		Secrets: InspectCertificate
		Traffic: DescribeCall`
	viewerCalls = `
		Access: RefreshAdminCertificate WhoAmI
		Admin: ExportPolicies GetAuthorities GetRotation GetStatus ListPolicies ListReplicas ListRevocations
		Admin: ListServed ListTrust PlanRotation ShowNaming
		BundleKeys: GetBundleKeys
		Downstream: ListDownstream
		Fleet: SurveyAgents SurveyWorkloads
		Inspection: InspectWorkload ListIdentities ListLagging ListRefusals
		JWTKeys: ListJWTKeys
		Machines: GetCAPin ListJoinTokens ListMachines
		Mesh: ExplainRoute GetExternalServices GetMeshStatus
		Operator: CopyLog DescribeServer Diagnose ListAuditRecords ListSVIDs PlanRevocation ProveSerial SearchLog
		Registrations: ListRegistrations
		Relay: Call
		Secrets: GetRootHistory InspectCertificate SurveySecrets
		SPIRE: ComparePods GetFollowed
		Traffic: DescribeCall`
	adminCalls = viewerCalls + `
		Access: IssueAdminCertificate
		Admin: ChangeRotation ExportState ForgetReplica ImportIssuer ImportTrust RefreshTrust RequestIssuer Restore
		Admin: Revoke StartRotation
		BundleKeys: AbortBundleKeyRotation RotateBundleKey SetRecoveryKey
		Downstream: AddDownstream AllowDownstream ForgetDownstream SetDownstream SetFleetDefaults
		JWTKeys: RotateJWTKey TaintJWTKey
		Machines: AllowMachine CreateJoinToken DeleteJoinToken EvictMachine
		Mint: MintSVID
		Operator: ChangeFormat ExportCheckedState ReloadConfig
		Registrations: ApplyRegistrations CreateRegistration DeleteRegistration UpdateRegistration
		SPIRE: DropFollowed FollowBundle
		Sealing: ResealState`
)

// In package server, TestD14EveryRPCForEveryRole and TestD14ScopedAdminStaysInItsScope show that a server follows the
// same tables.
func TestD14NoRoleGainsACall(t *testing.T) {
	for role, text := range map[roles.Role]string{
		roles.Scoped: scopedCalls, roles.Viewer: viewerCalls, roles.Admin: adminCalls,
	} {
		var listed []string
		for line := range strings.Lines(strings.TrimSpace(text)) {
			service, methods, _ := strings.Cut(strings.TrimSpace(line), ":")
			for method := range strings.FieldsSeq(methods) {
				listed = append(listed, "/chancery.v1."+service+"/"+method)
			}
		}
		allowed := callsOf(role)
		for _, method := range slices.Concat(listed, allowed) {
			if !slices.Contains(listed, method) {
				t.Errorf("the role %s has gained %s; list it only if existing configs should grant it", role, method)
			} else if !slices.Contains(allowed, method) {
				t.Errorf("the role %s has lost %s", role, method)
			}
		}
	}
}

func callsOf(role roles.Role) (allowed []string) {
	protoregistry.GlobalFiles.RangeFilesByPackage("chancery.v1", func(f protoreflect.FileDescriptor) bool {
		for i := range f.Services().Len() {
			service := f.Services().Get(i)
			for j := range service.Methods().Len() {
				method := fmt.Sprintf("/%s/%s", service.FullName(), service.Methods().Get(j).Name())
				need, served := roles.RoleFor(method)
				confined := role == roles.Scoped && (&scope.Enforcer{Rules: scopeRules}).Covers(method)
				if served && (role >= need || confined) {
					allowed = append(allowed, method)
				}
			}
		}
		return true
	})
	return allowed
}
