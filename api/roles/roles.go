package roles

import "strings"

// roles is the role that each RPC needs, by service and method. An RPC that is missing here is refused for everyone.
// Viewer is only for RPCs that change nothing and return no secret. A caller with scopes may also use the RPCs that
// have a rule in server/adminapi/scope.
var roles = map[string]Role{
	"Access/WhoAmI":                  Viewer,
	"Access/IssueAdminCertificate":   Admin,
	"Access/RefreshAdminCertificate": Viewer, // the caller's own, with the same key and expiry

	"Admin/GetAuthorities":  Viewer,
	"Admin/RequestIssuer":   Admin,
	"Admin/ImportIssuer":    Admin,
	"Admin/Revoke":          Admin,
	"Admin/Restore":         Admin,
	"Admin/ListRevocations": Viewer,
	"Admin/ListServed":      Viewer,
	"Admin/GetStatus":       Viewer,
	"Admin/ListReplicas":    Viewer,
	"Admin/ForgetReplica":   Admin,
	"Admin/ExportState":     Admin, // contains sealed keys
	"Admin/PlanRotation":    Viewer,
	"Admin/StartRotation":   Admin,
	"Admin/GetRotation":     Viewer,
	"Admin/ChangeRotation":  Admin,
	"Admin/ListTrust":       Viewer,
	"Admin/ImportTrust":     Admin,
	"Admin/RefreshTrust":    Admin,
	"Admin/ShowNaming":      Viewer,
	"Admin/ListPolicies":    Viewer,
	"Admin/ExportPolicies":  Viewer,

	"BundleKeys/GetBundleKeys":          Viewer,
	"BundleKeys/RotateBundleKey":        Admin,
	"BundleKeys/AbortBundleKeyRotation": Admin,
	"BundleKeys/SetRecoveryKey":         Admin,

	"Downstream/ListDownstream":   Viewer,
	"Downstream/ForgetDownstream": Admin,
	"Downstream/AllowDownstream":  Admin,
	"Downstream/AddDownstream":    Admin,
	"Downstream/SetDownstream":    Admin,
	"Downstream/SetFleetDefaults": Admin,

	"Fleet/SurveyAgents":    Viewer,
	"Fleet/SurveyWorkloads": Viewer,

	"Inspection/ListIdentities":  Viewer,
	"Inspection/ListRefusals":    Viewer,
	"Inspection/ListLagging":     Viewer,
	"Inspection/InspectWorkload": Viewer,

	"JWTKeys/ListJWTKeys":  Viewer,
	"JWTKeys/RotateJWTKey": Admin,
	"JWTKeys/TaintJWTKey":  Admin,

	"Machines/CreateJoinToken": Admin,
	"Machines/ListJoinTokens":  Viewer,
	"Machines/DeleteJoinToken": Admin,
	"Machines/ListMachines":    Viewer,
	"Machines/EvictMachine":    Admin,
	"Machines/AllowMachine":    Admin,
	"Machines/GetCAPin":        Viewer,

	"Mesh/GetMeshStatus":       Viewer,
	"Mesh/ExplainRoute":        Viewer,
	"Mesh/GetExternalServices": Viewer,

	"Mint/MintSVID": Admin,

	"Operator/ChangeFormat":       Admin,
	"Operator/ReloadConfig":       Admin,
	"Operator/DescribeServer":     Viewer,
	"Operator/Diagnose":           Viewer,
	"Operator/ExportCheckedState": Admin, // contains sealed keys
	"Operator/PlanRevocation":     Viewer,
	"Operator/SearchLog":          Viewer,
	"Operator/ProveSerial":        Viewer,
	"Operator/CopyLog":            Viewer,
	"Operator/ListAuditRecords":   Viewer,
	"Operator/ListSVIDs":          Viewer,

	"Registrations/CreateRegistration": Admin,
	"Registrations/ListRegistrations":  Viewer,
	"Registrations/DeleteRegistration": Admin,
	"Registrations/UpdateRegistration": Admin,
	"Registrations/ApplyRegistrations": Admin,

	"Relay/Call": Scoped, // the other replica checks the role that the relayed RPC needs

	"Sealing/ResealState": Admin,

	"Secrets/SurveySecrets":      Viewer,
	"Secrets/InspectCertificate": Viewer,
	"Secrets/GetRootHistory":     Viewer,

	"SPIRE/GetFollowed":  Viewer,
	"SPIRE/ComparePods":  Viewer,
	"SPIRE/FollowBundle": Admin,
	"SPIRE/DropFollowed": Admin,

	"Traffic/DescribeCall": Viewer,
}

// RoleFor returns the role that an RPC needs, given its full name, such as /chancery.v1.Admin/Revoke.
func RoleFor(method string) (Role, bool) {
	if strings.HasPrefix(method, "/grpc.reflection.") { // served only on the socket
		return Admin, true
	}
	name, ours := strings.CutPrefix(method, "/chancery.v1.")
	role, listed := roles[name]
	if !ours || !listed {
		return 0, false
	}
	return role, true
}

// The metadata of Relay/Call.
const (
	RelayMethod  = "chancery-method"
	RelayReplica = "chancery-replica"
)

// Relayed reports whether one replica may pass an RPC to another. These are the RPCs of viewers, except for those about
// the caller's own credential.
func Relayed(method string) bool {
	role, _ := RoleFor(method)
	return role == Viewer && !strings.HasPrefix(method, "/chancery.v1.Access/")
}
