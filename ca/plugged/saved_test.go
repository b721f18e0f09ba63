package plugged

import (
	"encoding/base64"
	"encoding/pem"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func der(text string) (out string) {
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		out += string(block.Bytes)
	}
	return out
}

func TestFilesAsPeopleSaveThem(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	middle := pkitest.New(t, "middle", root)
	issuer := pkitest.New(t, "issuer", middle)
	plain := func() map[string]string { return pkitest.CACerts([]*pkitest.CA{issuer, middle}, root) }
	check := func(name, dir string) {
		s, err := Read(dir, CACerts)
		if err != nil || certPEM(s.Chain...) != pkitest.PEM(issuer, middle) || certPEM(s.Roots...) != pkitest.PEM(root) {
			t.Errorf("%s: another chain or other roots: %v", name, err)
		}
	}
	replace := func(pattern, by string) func(string) string {
		return func(s string) string { return regexp.MustCompile(pattern).ReplaceAllString(s, by) }
	}
	utf16 := func(order unicode.Endianness) func(string) string {
		return func(s string) string {
			return pkitest.Must(unicode.UTF16(order, unicode.UseBOM).NewEncoder().String(s))
		}
	}
	encode := func(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) + "\n" }
	for name, save := range map[string]func(string) string{
		"CRLF": replace("\n", "\r\n"), "CR": replace("\n", "\r"), "one line": replace("\n", " "),
		"indented": replace("(?m)^", "    "), "JSON string": replace("\n", `\n`), "no final newline": strings.TrimSpace,
		"joined without a newline": replace("-\n-", "--"), "no-break spaces": replace(" ", "\u00a0"),
		"a BOM for each": replace("-----BEGIN", "\ufeff$0"), "with text": replace("-----BEGIN", "Bag Attributes\n$0"),
		"UTF-16LE": utf16(unicode.LittleEndian), "UTF-16BE": utf16(unicode.BigEndian),
		"DER": der, "base64": encode, "base64 of DER": func(s string) string { return encode(der(s)) },
	} {
		dir := t.TempDir()
		content := plain()
		for file, text := range content {
			content[file] = save(text)
		}
		write(t, dir, content)
		check(name, dir)
	}
	all := pkitest.PEM(root, middle) + pkitest.KeyPEM(issuer.Key) + pkitest.PEM(issuer)
	for name, content := range map[string]map[string]string{
		"everything in one file": {"ca-cert.pem": all, "ca-key.pem": all},
		"chain from the root":    with(plain(), "cert-chain.pem", pkitest.PEM(root, middle, issuer)),
		"chain in the root file": with(with(plain(), "cert-chain.pem", "\n"),
			"root-cert.pem", pkitest.PEM(issuer, middle, root)),
		"root in the chain file": with(with(plain(), "cert-chain.pem", pkitest.PEM(middle, root)), "root-cert.pem", ""),
	} {
		dir := t.TempDir()
		write(t, dir, content)
		check(name, dir)
	}
	dir := t.TempDir()
	elsewhere := t.TempDir()
	write(t, elsewhere, plain())
	for file := range plain() {
		if err := os.Symlink(filepath.Join(elsewhere, file), filepath.Join(dir, file)); err != nil {
			t.Fatal(err)
		}
	}
	check("links out of the directory", dir)
}
