package applications

// mariadb speaks first, and blocks an address after 100 connections that end during the handshake.
func mariadb(r *run) {
	const flags = ` --no-defaults --basedir=$(command -v mariadb)-packages/usr --datadir=$PWD/data --user=root` +
		` --innodb-log-file-size=4M --innodb-flush-method=nosync`
	r.must(r.a, "mariadb mariadb-install-db"+flags+" --force --skip-test-db")
	r.file("init.sql", "create user if not exists shop identified by 'shop';\ngrant all on *.* to shop;\n")
	const server = "mariadb mariadbd" + flags + " --socket=$PWD/socket --init-file=$PWD/init.sql"
	const client = "mariadb mariadb --no-defaults -h server -u shop -pshop -N -e "
	const portChecks = "for i in {1..110}; do exec 3<>/dev/tcp/server/3306; head -c 1 <&3; exec 3<&-; done"

	first := r.serve(r.a, "mariadb", server, 3306)
	r.await("rows", r.output(r.client, client+"'select * from mysql.seq_1_to_100000' | wc -l"), "100000")
	r.must(r.c, portChecks)
	const blocked = "is blocked because of many connection errors"
	answer := r.shOr(blocked, r.client, client+"'select 1'")
	r.differs(sharedAddress, "a query after another pod's port checks", answer, "1", blocked)
	r.terminate(first)

	r.serve(r.a, "mariadb", server+" --skip-name-resolve", 3306)
	r.must(r.c, portChecks)
	r.expect("with skip-name-resolve", r.sh(r.client, client+"'select 1'"), "1")
}
