package postgres

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/store"
)

// Config names the database and the credentials for it.
type Config struct {
	// URL names the database, such as postgres://chancery@db.example/chancery, with libpq parameters and without a
	// password. Required. Without sslmode, the server's certificate is verified (verify-full), except on Unix sockets
	// and loopback addresses, which use no TLS. Under the system's roots, verify-ca checks the host name too. Write
	// access to the database allows rolling back or deleting the state, but not forging it.
	URL string `json:"url"`
	// PasswordFile contains the role's password on one line and must have mode 0600. It is read again for each
	// connection. No password is needed if the database authenticates the role by certificate or Unix user. Default: as
	// in libpq, PGPASSFILE or ~/.pgpass.
	PasswordFile string `json:"passwordFile,omitempty"`
	// Schema is the schema that holds the tables. One database can hold several authorities, each in its own schema.
	// Default chancery.
	Schema string `json:"schema,omitempty"`
}

// parameters are those allowed in a URL. Parameters that would change the meaning of statements are excluded.
var parameters = []string{
	"host", "port", "user", "dbname", "sslmode", "sslrootcert", "sslcert", "sslkey", "sslnegotiation", "sslsni", "channel_binding",
	"require_auth", "connect_timeout", "application_name", "target_session_attrs", "passfile",
}

// paths are the parameters that name files.
var paths = []string{"sslrootcert", "sslcert", "sslkey", "passfile"}

// schemaName matches a lower-case SQL identifier, such as chancery_prod.
var schemaName = regexp.MustCompile(`^[a-z_][a-z0-9_]{0,62}$`)

// Check validates the config without connecting.
func (c Config) Check() error {
	_, err := c.parse()
	return err
}

// target is a parsed config.
type target struct {
	url, passwordFile string // the URL with every connection setting explicit
	schema            string
	name              string // for errors
}

// parse validates the config and fills in the URL's defaults.
func (c Config) parse() (target, error) {
	t := target{passwordFile: c.PasswordFile, schema: cmp.Or(c.Schema, "chancery")}
	if !schemaName.MatchString(t.schema) || strings.HasPrefix(t.schema, "pg_") || t.schema == "information_schema" {
		return t, fmt.Errorf(
			"schema %.80q: must be 1 to 63 characters of a-z, 0-9 and _, must not start with a digit, and must "+
				"not be a PostgreSQL system schema", t.schema)
	}
	if c.PasswordFile != "" && !filepath.IsAbs(c.PasswordFile) {
		return t, fmt.Errorf("passwordFile %s: must be an absolute path", c.PasswordFile)
	}
	query, err := splitURL(c.URL)
	if err != nil {
		return t, fmt.Errorf("url: %w", err)
	}
	// The default sslmode depends on the hosts. To learn them, parse the URL without TLS first.
	mode := query.Get("sslmode")
	query.Set("sslmode", "disable")
	probe, err := parseURL(with(c.URL, query))
	if err != nil {
		return t, fmt.Errorf("url: %w", err)
	}
	local := isLocal(probe.Host)
	t.name = "PostgreSQL " + at(probe.Host, probe.Port)
	for _, f := range probe.Fallbacks {
		local = local && isLocal(f.Host)
		t.name += "," + at(f.Host, f.Port)
	}
	t.name += "/" + probe.Database + " (schema " + t.schema + ")"

	switch {
	case mode == "" && local:
		mode = "disable"
	case mode == "":
		mode = "verify-full"
	case mode == "verify-ca" && isPublicBundle(cmp.Or(query.Get("sslrootcert"), os.Getenv("PGSSLROOTCERT"))):
		mode = "verify-full" // as pgx does if no file is named: anybody can get a certificate under those roots
	case mode == "allow" || mode == "prefer":
		return t, fmt.Errorf(
			"url: sslmode=%s lets an attacker on the network turn off TLS; use verify-full, or explicitly choose "+
				"verify-ca with sslrootcert, require or disable", mode)
	}
	query.Set("sslmode", mode)
	switch attrs := query.Get("target_session_attrs"); attrs {
	case "":
		query.Set("target_session_attrs", "read-write")
	case "read-write", "primary":
	default:
		return t, fmt.Errorf(
			"url: target_session_attrs=%s: must be read-write (the default) or primary, because a standby may "+
				"return stale data", attrs)
	}
	t.url = with(c.URL, query)
	if _, err = parseURL(t.url); err != nil {
		return t, fmt.Errorf("url: %w", err)
	}
	return t, nil
}

// splitURL returns the parameters of a URL that has no password. Its errors never quote a URL that may contain one.
func splitURL(s string) (url.Values, error) {
	_, rest, ok := strings.Cut(s, "://")
	if !ok || (!strings.HasPrefix(s, "postgres://") && !strings.HasPrefix(s, "postgresql://")) {
		return nil, errors.New("expected a URL such as postgres://chancery@db.example/chancery")
	}
	if strings.Contains(rest, "#") {
		return nil, errors.New("contains a #; escape it as %23")
	}
	before, text, _ := strings.Cut(rest, "?")
	query, err := url.ParseQuery(text)
	if err != nil {
		return nil, errors.New("invalid query string; expected parameters such as " +
			"sslmode=verify-full&sslrootcert=/etc/chancery/db-ca.pem")
	}
	authority, database, _ := strings.Cut(before, "/")
	user := authority[:max(0, strings.LastIndex(authority, "@"))]
	// An @ in the database's name suggests a password with an unescaped slash.
	if strings.Contains(user, ":") || strings.Contains(database, "@") || query.Has("password") || query.Has("sslpassword") {
		return nil, errors.New(
			"appears to contain a password; put the password in passwordFile so that it cannot leak with the " +
				"config or the URL")
	}
	lacksHost := authority == user || authority == user+"@"
	if lacksHost && !query.Has("host") {
		return nil, errors.New(
			"host is missing; for a Unix socket, use a URL such as postgres:///chancery?host=/run/postgresql")
	}
	if (database == "" || strings.Contains(database, "/")) && !query.Has("dbname") {
		return nil, errors.New(
			"database name is missing; expected a URL such as postgres://chancery@db.example/chancery")
	}
	for _, name := range paths {
		path := query.Get(name)
		systemRoots := name == "sslrootcert" && path == "system"
		if path != "" && !filepath.IsAbs(path) && !systemRoots {
			return nil, fmt.Errorf(
				"%s=%.200s: must be an absolute path; paths in a URL are not resolved relative to the config file",
				name, path)
		}
	}
	for name, values := range query {
		if !slices.Contains(parameters, name) {
			if !schemaName.MatchString(name) {
				return nil, errors.New("invalid query string") // perhaps the rest of a password
			}
			return nil, fmt.Errorf("unknown parameter %s; supported parameters are %s",
				name, strings.Join(parameters, ", "))
		}
		if len(values) > 1 {
			return nil, fmt.Errorf("parameter %s occurs %d times", name, len(values))
		}
	}
	return query, nil
}

// with returns the URL s, with query in place of its parameters.
func with(s string, query url.Values) string {
	before, _, _ := strings.Cut(s, "?")
	return before + "?" + query.Encode()
}

// parseURL parses a URL with pgx. It hides pgx's errors, which quote the URL and could reveal a misplaced password.
func parseURL(s string) (*pgx.ConnConfig, error) {
	c, err := pgx.ParseConfigWithOptions(s, pgx.ParseConfigOptions{ParseConfigOptions: pgconn.ParseConfigOptions{ConnStringAllowedKeys: parameters}})
	if parse, ok := errors.AsType[*pgconn.ParseConfigError](err); ok {
		text := parse.Error()
		return nil, errors.New(text[strings.LastIndex(text, "`: ")+1+len(": "):]) // what follows the quoted URL
	}
	return c, err
}

// isPublicBundle reports whether a file is a general bundle of public roots, such as the system's or a copy of it.
// Those have many roots, among them that of Let's Encrypt. A cloud provider's bundle for its databases may have many
// roots or that root, but not both.
func isPublicBundle(path string) bool {
	const many = 20
	data, _ := os.ReadFile(path) // pgx reports a failure
	roots := 0
	hasLetsEncrypt := false
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		roots++
		hasLetsEncrypt = hasLetsEncrypt || bytes.Contains(block.Bytes, []byte("ISRG Root"))
	}
	return roots >= many && hasLetsEncrypt
}

func isLocal(host string) bool {
	ip, err := netip.ParseAddr(host)
	socket := strings.HasPrefix(host, "/")
	loopback := err == nil && ip.IsLoopback()
	return socket || host == "localhost" || loopback
}

// at returns the address of a host and port, or the path of its Unix socket.
func at(host string, port uint16) string {
	_, address := pgconn.NetworkAddress(host, port)
	return address
}

// connConfig builds a connection config from the current contents of the files.
func (t target) connConfig() (*pgx.ConnConfig, error) {
	c, err := parseURL(t.url)
	if err != nil {
		return nil, err
	}
	if t.passwordFile != "" {
		c.Password, err = keys.ReadSecret("passwordFile", t.passwordFile)
		if err != nil {
			return nil, err
		}
	}
	// The timeout applies to each address. One that is silent must leave time for the others and for the statement.
	share := callTimeout / time.Duration(len(c.Fallbacks)+2)
	if c.ConnectTimeout <= 0 || (len(c.Fallbacks) > 0 && c.ConnectTimeout > share) {
		c.ConnectTimeout = share
	}
	c.ConnectTimeout = min(c.ConnectTimeout, callTimeout)
	c.RuntimeParams["application_name"] = cmp.Or(c.RuntimeParams["application_name"], "chancery")
	maps.Copy(c.RuntimeParams, overrides)
	c.DefaultQueryExecMode = pgx.QueryExecModeExec // nothing is prepared, so nothing is kept
	c.StatementCacheCapacity = 0
	c.DescriptionCacheCapacity = 0
	c.MaxProtocolMessageBodyLen = store.MaxDocument + 64<<10
	return c, nil
}

// poolConfig configures a small pool, since the store runs only one statement every few seconds.
func (t target) poolConfig() (*pgxpool.Config, error) {
	c, err := pgxpool.ParseConfig(t.url)
	if err != nil {
		return nil, err
	}
	c.ConnConfig, err = t.connConfig()
	if err != nil {
		return nil, err
	}
	c.MaxConns = 4
	c.MinConns = 0
	c.MinIdleConns = 0
	c.MaxConnIdleTime = 2 * keepAlive
	c.PingTimeout = pingTimeout
	return c, nil
}

// channel returns the NOTIFY channel of a schema.
func (t target) channel() string {
	// It is a hash, because the schema's own name may already have the maximum length.
	sum := sha256.Sum256([]byte("changes of " + t.schema))
	return "chancery_" + strconv.FormatUint(binary.BigEndian.Uint64(sum[:]), 36)
}

// lockKey returns the advisory lock key for a schema's migrations.
func (t target) lockKey() int64 {
	sum := sha256.Sum256([]byte("chancery migrations of " + t.schema))
	return int64(binary.BigEndian.Uint64(sum[:]))
}
