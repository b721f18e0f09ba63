package simulation

import "slices"

// operation is a kind of step. Every operation can be taken in any state: if it does not apply, or a command refuses,
// do returns false. A script therefore stays valid when steps are removed.
type operation struct {
	name, usage string
	kind        string // under which overlaps are counted; empty for waits and chores
	do          func(s *sim, args []string) bool
}

var operations []operation

func operationNamed(name string) *operation {
	if i := slices.IndexFunc(operations, func(op operation) bool { return op.name == name }); i >= 0 {
		return &operations[i]
	}
	return nil
}

// at adapts an operation whose first argument names a CA.
func at(do func(*sim, *site, []string) bool) func(*sim, []string) bool {
	return func(s *sim, args []string) bool {
		c := s.site(args[0])
		return c != nil && do(s, c, args[1:])
	}
}

// The operations refer to the table through sim.take, so a variable's initializer cannot hold it.
func init() {
	operations = slices.Concat(rotationOperations(), stateOperations(), faultOperations(), secretOperations(),
		podOperations())
}

func rotationOperations() []operation {
	return []operation{
		{"wait", "<duration>", "", func(s *sim, args []string) bool { s.wait(s.duration(args[0])); return true }},
		{"chores", "", "", (*sim).chores},
		{"await", "<ca> <phase|idle> <limit>", "", at((*sim).awaitPhase)},
		{"compromise-if-idle", "<ca>", "", at((*sim).compromiseAsAdvised)},
		{"rotate-if-idle", "<ca>", "", at((*sim).rotateIfIdle)},
		{"rejoin-cluster", "<cluster>", "", at((*sim).rejoin)},
		{"expect", "<step>...", "", (*sim).expect},
		{"refuse", "<step>...", "", (*sim).refuse},
		{"in-phase", "<ca> <phase|idle> [failures]", "", at((*sim).isIn)},
		{"under-root", "<agent> <old|new>", "", (*sim).isUnder},
		{"under-source", "<ca>", "", at((*sim).underSource)},
		{"accepts-token", "<agent> <agent>", "", (*sim).acceptsToken},
		{"serves", "<machine>", "", (*sim).serves},
		{"pollers-worked", "", "", (*sim).pollersWorked},
		{"has-svid", "<agent>", "", (*sim).hasSVID},
		{"has-keys", "<agent> <leaf> <issuer> <root>", "", (*sim).hasKeys},
		{"inherits", "<cluster>", "", at((*sim).inherits)},
		{"follows-peers", "<ca>", "", at((*sim).followsPeers)},
		{"has-record", "<cluster>", "", at((*sim).hasRecord)},
		{"answers-current", "<ca> <command>...", "", at((*sim).answersCurrent)},
		{"finds", "<ca> <finding>", "", at((*sim).finds)},
		{"accepts-minted", "", "", (*sim).acceptsMinted},
		{"rejects-revoked", "", "", (*sim).rejectsRevoked},
		{"rotate-as-advised", "<ca>", "", at((*sim).rotateAsAdvised)},
		{"break-files", "<ca>", "", at((*sim).breakFiles)},
		{"steal-cluster", "<cluster> <duration>", "", at((*sim).stealCluster)},
		{"drop-old-keys", "<ca>", "", at((*sim).dropOldKeys)},
		{"remove-replace", "<ca>", "", at((*sim).removeReplace)},
		{"fix-sources", "<ca>", "", at(func(s *sim, c *site, _ []string) bool { return s.fixSources(c) })},

		{"rotate-issuer", "<ca> [flags]", "issuer rotation", at((*sim).rotateIssuer)},
		{"new-issuer", "<ca> [lifetime]", "external issuer", at((*sim).newIssuer)},
		{"renew-source", "<ca> <same|twin|rekey>", "external issuer", at((*sim).renewSource)},
		{"readmit", "<ca>", "compromise", at((*sim).readmitRoot)},
		{"rotate-root", "<ca> <source> [flags]", "root rotation", at((*sim).rotateRoot)},
		{"replace-root", "<ca> [key:value]...", "rotation by config", at((*sim).replaceByConfig)},
		{"migrate", "<ca> <domain> <source> [flags]", "migration", at((*sim).migrate)},
		{"compromise", "<ca> <root|issuer> <source> [flags]", "compromise", at((*sim).compromise)},
		{"share", "<ca> <percent>", "share", at((*sim).raiseShare)},
		{"pause", "<ca>", "pause or resume", at((*sim).pause)},
		{"resume", "<ca>", "pause or resume", at((*sim).resume)},
		{"abort", "<ca>", "abort", at((*sim).abort)},
		{"rollback", "<ca>", "rollback", at((*sim).rollBack)},
		{"deadline", "<ca> <duration>", "deadline or retire", at((*sim).deadline)},
		{"retire", "<ca>", "deadline or retire", at((*sim).retire)},
		{"override", "<ca>", "override", at((*sim).override)},
		{"skip", "<machine> [id]", "override", (*sim).skip},
		{"hurry", "<ca>", "", at((*sim).hurry)},
		{"as-planned", "<ca> <rotate|migrate> [flags]", "", at((*sim).asPlanned)},
		{"undo", "<ca>", "undo or commit", at((*sim).undoRotation)},
		{"commit", "<ca>", "undo or commit", at((*sim).commit)},
		{"cross", "<ca> <stop|resume>", "", at((*sim).serveCross)},
	}
}

func stateOperations() []operation {
	return []operation{
		{"revoke-identity", "<ca> <agent>", "revoke identity", at((*sim).revokeIdentity)},
		{"restore-identity", "<ca> <agent>", "restore identity", at((*sim).restoreIdentity)},
		{"revoke-token", "<ca> <agent>", "", at((*sim).revokeToken)},
		{"as", "<ca> <admin|team> <revoke|restore>", "", at((*sim).actAs)},
		{"revoke-serial", "<ca> <agent>", "revoke certificates", at((*sim).revokeSerial)},
		{"leak-svid", "<pod> <renewals>", "", (*sim).leakSVID},
		{"revoke-leak", "<ca> <pod>", "revoke certificates", at((*sim).revokeLeak)},
		{"revoke-node", "<agent>", "revoke certificates", (*sim).revokeNode},
		{"revoke-all", "<ca>", "revoke certificates", at((*sim).revokeAll)},
		{"rotate-jwt-key", "<ca>", "JWT key rotation", at((*sim).rotateJWTKey)},
		{"taint-jwt-key", "<ca>", "JWT key taint", at((*sim).taintJWTKey)},

		{"evict", "<machine> [flags]", "evict", (*sim).evict},
		{"enroll", "<machine>", "enroll", func(s *sim, args []string) bool {
			w := s.machineOf(args[0])
			return w != nil && s.enroll(w)
		}},
		{"registration", "<machine> <create|update|rekey|apply|delete>", "registration", (*sim).changeRegistration},
		{"join-token", "<ca> [delete]", "credential", at((*sim).spareToken)},
		{"admin-cert", "<ca>", "credential", at((*sim).issueAdminCertificate)},

		{"job", "<machine> <duration>", "", (*sim).runJob},
		{"mint", "<ca>", "", at((*sim).mint)},
		{"reload", "<ca> <duration>", "", at((*sim).reload)},
		{"move-store", "<ca>", "", at((*sim).moveStore)},
		{"backup", "<ca>", "backup", at(func(s *sim, c *site, _ []string) bool { return s.backUp(c) })},
		{"restore", "<ca> <backup>", "restore", at((*sim).restoreBackup)},
		{"copy", "<ca> <backup> <duration>", "copy", at((*sim).startCopy)},
		{"reseal", "<ca>", "reseal", at((*sim).reseal)},
		{"rotate-bundle-key", "<ca> [flags]", "bundle key or recovery key", at((*sim).rotateBundleKey)},
		{"recovery-key", "<ca>", "bundle key or recovery key", at((*sim).nameRecoveryKey)},
		{"steal-server", "<ca> [agent|ca|evict]...", "bundle key or recovery key", at((*sim).stealServer)},
		{"old-format", "<ca> <number>", "state format", at((*sim).startFromOldFormat)},

		{"forget-cluster", "<cluster>", "forget or allow cluster", at((*sim).forgetCluster)},
		{"allow-cluster", "<cluster>", "forget or allow cluster", at((*sim).allowCluster)},
		{"set-cluster", "<cluster> [flags]", "", at((*sim).setCluster)},
		{"set-fleet", "[flags]", "", (*sim).setFleet},
		{"share-services", "<ca>", "", at((*sim).shareServices)},
		{"rebuild-cluster", "<cluster>", "rebuild cluster", at((*sim).rebuildCluster)},
		{"peer", "<import|forget|refresh|stolen>", "federation", (*sim).changePeer},
		{"spire", "<ca> <follow|drop>", "SPIRE", at((*sim).followSPIRE)},

		{"mesh-crl", "<ca> <duration|empty>", "config edit", at((*sim).supplyMeshCRL)},
		{"declare-siblings", "<ca>", "config edit", at((*sim).declareSiblings)},
		{"rename-domain", "<ca>", "config edit", at((*sim).renameDomain)},
		{"set-lifetime", "<ca> <duration>", "config edit", at((*sim).setLifetime)},
		{"restart", "<ca>", "config edit", at(func(s *sim, c *site, _ []string) bool { s.roll(c); return true })},
	}
}

func faultOperations() []operation {
	return []operation{
		{"kill", "<host> <duration>", "kill", (*sim).kill},
		{"lose-disk", "<host>", "lost disk", (*sim).loseDisk},
		{"fill-disk", "<agent> <duration>", "", (*sim).fillDisk},
		{"freeze", "<machine> <duration>", "", (*sim).freeze},
		{"lose-store", "<ca>", "lost store", at((*sim).loseStore)},
		{"partition", "<host|ca> <duration>", "partition", (*sim).partition},
		{"fail-store", "<replica|ca> <fault> <duration>", "failing store", (*sim).failStore},
		{"strand", "<ca> <cause> <duration>", "", at((*sim).strand)},
		{"fail-source", "<ca> <fault> <duration>", "failing key store or parent", at((*sim).failSource)},
		{"set-clock", "<host> <offset> <duration>", "wrong clock", (*sim).setClock},
		{"program", "<machine> <reload|keep|lose>", "broken or mended program", (*sim).changeProgram},
	}
}
