package applications

import (
	"fmt"
	"time"
)

const (
	ftpAsTCP     = 2121
	ftpDataAsTCP = 2122

	vsftpdConfig = `listen=YES
anonymous_enable=YES
anon_root=$DIR/root
anon_upload_enable=YES
anon_umask=022
write_enable=YES
ftp_username=daemon
secure_chroot_dir=$DIR/empty
seccomp_sandbox=NO
`
)

// ftp opens a connection for each file, by default on a port that no Service lists. The server speaks first.
func ftp(r *run) {
	r.must(r.a, `mkdir -p empty root/files sent; chmod 777 root/files
		for i in {1..10}; do seq $((i * i)) >sent/$i; done
		seq 500000 >sent/11`)
	r.file("default.conf", vsftpdConfig)
	r.serve(r.a, "vsftpd", "vsftpd default.conf & wait", 21) // it does not expect to be process 1
	const curl = "curl -sS -m 20 "
	r.expect("passive uploads", r.sh(r.client, curl+"-T 'sent/[1-11]' ftp://a/files/; "+same("root/files")), "same")
	takesASecondEach := func(port int) string {
		start := time.Now()
		r.expect("passive downloads", r.sh(r.client, fmt.Sprintf(
			curl+"--create-dirs -o '%d/#1' 'ftp://a:%[1]d/files/[1-11]'; %s", port, same(fmt.Sprint(port)))), "same")
		return fmt.Sprint(time.Since(start) > 11*time.Second)
	}
	r.differs(lateGreeting, "each file takes a second", takesASecondEach(21), "false", "true")
	r.file("declared.conf", vsftpdConfig+fmt.Sprintf(
		"listen_port=%d\npasv_min_port=%d\npasv_max_port=%[2]d\n", ftpAsTCP, ftpDataAsTCP))
	r.serve(r.a, "declared", "vsftpd declared.conf & wait", ftpAsTCP)
	r.expect("each file takes a second on declared ports", takesASecondEach(ftpAsTCP), "false")

	// The server opens a data connection only to the address at which it sees the client.
	const refused = "500 Illegal EPRT command"
	r.differs(sharedAddress, "active mode", r.shOr(refused, r.client, curl+"-v -P - ftp://a/files/1"), "1", refused)
	r.expect("passive mode", r.sh(r.client, curl+"ftp://a/files/1"), "1")
}

// same returns a script that prints "same" if a directory has the files of the directory sent.
func same(dir string) string { return "diff -r sent " + dir + "; echo same" }
