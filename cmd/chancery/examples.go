package main

// examples holds the example lines of commands by name. They follow any that a command defines itself.
var examples = map[string][]string{
	"admin-cert create": {"chancery admin-cert create /admin/alice --write alice --ttl 8h"},
	"agent": {
		"chancery agent -c agent.yaml",
		"# On a machine outside Kubernetes, enroll and start in one step",
		"chancery agent --join-file vm1.token",
	},
	"authority init": {
		"chancery authority init -c server.yaml",
		"# Keep the root's key offline",
		"chancery authority init -c server.yaml --root root.pem",
	},
	"authority show":    {"chancery authority show", "chancery authority show -o pem > roots.pem"},
	"backup":            {"chancery backup -o backup.json"},
	"bundle-key rotate": {"chancery bundle-key rotate --wait"},
	"dev":               {"chancery dev", "chancery dev --svid-ttl 1m --policies policies/"},
	"doctor": {
		"chancery doctor -c agent.yaml",
		"# Find out why a server does not start",
		"chancery doctor -c server.yaml --offline",
	},
	"inspect": {"chancery inspect svid.pem", "chancery authority show -o pem | chancery inspect -"},
	"join": {
		"chancery join --token-file vm1.token",
		"# On a GCE instance, with a method from the server's config",
		"chancery join --method gce --gce --server ca.example.com:8443 --server-roots roots.pem",
	},
	"join-token create": {"chancery join-token create --name vm1 --group web > vm1.token"},
	"jwt rotate":        {"chancery jwt rotate --wait"},
	"log events":        {"# Who did what in the last week", "chancery log events --event admin --since 7d"},
	"log search":        {"chancery log search spiffe://cluster.local/ns/shop/sa/web --since 2h"},
	"log verify": {
		"chancery log verify --save checkpoints",
		"chancery log verify /var/lib/chancery/log --key log.pub --checkpoint last.checkpoint",
	},
	"machine evict": {"chancery machine evict vm1 --revoke"},
	"mesh route":    {"chancery mesh route --from shop/web-1 --to shop/cart:80"},
	"naming show":   {"chancery naming show shop/cart --why"},
	"recovery-key create": {
		"chancery recovery-key create recovery.key",
		"chancery recovery-key create new.key --replace recovery.key",
	},
	"recovery-key sign": {"chancery recovery-key sign recovery.key --ticket ticket"},
	"state recover":     {"chancery state recover -c server.yaml --since 2d --ticket ticket --as alice --confirm cluster.local"},
	"policy status":     {"chancery policy status", "chancery policy status shop/web-reads"},
	"registration create": {
		"chancery registration create --id /ns/shop/sa/db --machine vm1 --selector user:postgres",
		"chancery registration create --id /ns/shop/sa/web --group web --selector unit:nginx.service",
	},
	"restore": {"chancery restore spiffe://cluster.local/ns/shop/sa/web"},
	"revoke": {
		"chancery revoke spiffe://cluster.local/ns/shop/sa/web --reason keyCompromise",
		"# Preview the revocation of everything that the pods of a node were issued",
		"chancery revoke --node worker-3 --dry-run",
	},
	"rotate override": {
		"chancery rotate override consumers --dry-run",
		`chancery rotate override consumers --because "vm7 is decommissioned"`,
	},
	"rotate plan": {"chancery rotate plan --root"},
	"rotate start": {
		"chancery rotate start --root",
		"# After a key was stolen, wait at most 10 minutes for consumers",
		"chancery rotate start --root --reason compromised --deadline 10m",
	},
	"rotate status": {"chancery rotate status", "chancery rotate status -w"},
	"server":        {"chancery server -c server.yaml --log-format json"},
	"state export":  {"chancery state export -o backup.json"},
	"state import": {
		"chancery state import -c server.yaml backup.json --dry-run",
		"chancery state import -c server.yaml backup.json --as alice --confirm cluster.local",
	},
	"status": {"chancery status", "chancery status --verbose", "chancery status -o json | jq .findings"},
	"svid fetch": {
		"chancery svid fetch",
		"chancery svid fetch --write certs",
		"chancery svid fetch --jwt --audience billing",
	},
	"svid watch": {
		"# Keep the files up to date, and reload nginx after each renewal",
		"chancery svid watch --id /web --write /run/nginx/certs -- nginx -s reload",
	},
	"trust export":        {"chancery trust export --format pem > roots.pem"},
	"trust import":        {"chancery trust import partner.example bundle.json"},
	"trust migrate start": {"chancery trust migrate start --to mesh.example --share 10"},
	"ui":                  {"chancery ui", "chancery ui --no-browser --port 8080"},
}
