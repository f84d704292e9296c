package driven

import (
	"crypto/tls"
	"crypto/x509"
	"os"
)

// Login is how a client proves who it is: by a mechanism of SASL, or else by a certificate.
type Login struct {
	CA        string `json:"ca"`
	Cert      string `json:"cert"`
	Key       string `json:"key"`
	Mechanism string `json:"mechanism"`
	User      string `json:"user"`
	Password  string `json:"password"`
	Token     string `json:"token"`
}

// TLS trusts the authority, and shows the certificate if there is one.
func (login *Login) TLS() *tls.Config {
	authority, err := os.ReadFile(login.CA)
	if err != nil {
		Fail(err)
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(authority)
	if login.Cert != "" {
		own, err := tls.LoadX509KeyPair(login.Cert, login.Key)
		if err != nil {
			Fail(err)
		}
		config.Certificates = []tls.Certificate{own}
	}
	return config
}
