package applications

// rsync sends in both directions at once, over its own protocol.
func rsync(r *run) {
	r.file("rsyncd.conf", `log file = $DIR/log
[files]
path = $DIR/stored
read only = no
use chroot = no
uid = root
`)
	r.must(r.client, "mkdir sent stored; for i in {1..200}; do seq $i >sent/$i; done; seq 5000000 >sent/large")
	r.serve(r.a, "rsync", "rsync --daemon --no-detach --config rsyncd.conf", 873)
	upload := "rsync -a sent/ server::files; " + same("stored")
	r.expect("an upload", r.sh(r.client, upload), "same")
	r.expect("an upload of changes", r.sh(r.client, "sed -i 1000d sent/large; "+upload), "same")
	r.expect("a download", r.sh(r.client, "rsync -a server::files received; "+same("received")), "same")
	r.expect("the server's last words", r.sh(r.client, "(rsync server::none 2>&1 || true) | grep ^@ERROR"),
		"@ERROR: Unknown module 'none'")
}
