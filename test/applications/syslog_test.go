package applications

// syslog has clients that connect, write one line and close.
func syslog(r *run) {
	r.file("rsyslog.conf", `module(load="imtcp")
input(type="imtcp" port="514")
*.* $DIR/messages
`)
	r.serve(r.a, "rsyslog", `rsyslogd -n -f $PWD/rsyslog.conf -i $PWD/pid -M $LD_LIBRARY_PATH/rsyslog`, 514)
	for _, host := range []string{"server", "a"} {
		r.must(r.client, `for i in {1..50}; do logger --tcp --server `+host+` --port 514 "logger to `+host+` $i"; done`)
		r.await("lines from logger to "+host, r.output(r.a, "grep -c 'logger to "+host+"' messages"), "50")
	}
	r.must(r.client, `for i in {1..50}; do echo "<14>shell: from bash $i" >/dev/tcp/server/514; done`)
	r.await("lines from bash", r.output(r.a, "grep -c 'from bash' messages"), "50")
}
