package main

import (
	"testing"
)

func TestARestartChangesNoAnswer(t *testing.T) {
	s := dailySite(t, "")
	server := s.serve()
	local, _, _ := s.laptops()
	s.machine("vm1")
	local.await("why vm1", "Server and agent agree")
	server.kill()
	s.serve()
	local.await("why vm1", "Server and agent agree(?s:.*)which is in the issuance log")
	local.expect("why vm1 -o json", 0, `"spiffe_id": "spiffe:(?s:.*)"spiffeId": "spiffe:`)
	local.expect("status", 0, `^requests +0 issued and \d+ refused since the start \d+ \w+ ago$`)
}

func TestCommandsTakeWhatUsersGiveThem(t *testing.T) {
	s := dailySite(t, "")
	s.serve()
	s.agent()
	local, _, _ := s.laptops()
	local.await("svid fetch --jwt --audience a --write jwt --socket "+s.path("agent.sock")+" && echo written", "^written")
	local.expect("inspect jwt/jwt_bundle.json", 0, `JWK Set(?s:.*) any:\S+`)
	for _, form := range []string{`"%s"`, `Authorization: Bearer %s`, `"authorization: bearer %s"`} {
		local.expect("version; printf '"+form+"' $(cat jwt/jwt_svid.token) | chancery inspect -", 0, "/sa/web")
	}
	local.expect("trust export -o json", 0, `"keys"`)
	local.expect("trust export -o pem", 0, `BEGIN CERTIFICATE`)
	local.expect("trust export -o yaml", 1, `use json, pem`)
	local.expect("svid mint /web --write web --dns-name localhost", 1, `is reserved.* such as web\.test`)
	local.expect("svid mint /web --write web --dns-name web.test", 0, "")
	local.expect("revoke /wbe --wait 30s", 0, "^Recorded, but nothing matches: ")
	local.expect("revoke /web --wait 30s", 0, "^Revoked: ")
	s.sh("mkdir -p 'my ca/store' 'my ca/secret'; cp server.yaml jwks.json 'my ca'")
	s.failsWith("chancery server -c 'my ca/server.yaml'", "authority init -c 'my ca/server.yaml'")
}
