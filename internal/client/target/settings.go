package target

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
)

// setting is one key=value pair of a connection string.
type setting struct{ name, value string }

// parseQuery parses a URL's query string into t's settings, and validates them. For gRPC, tls defaults to true.
func (t *Target) parseQuery(raw string) error {
	var settings []setting
	for pair := range strings.SplitSeq(raw, "&") {
		if pair == "" {
			continue
		}
		name, value, _ := strings.Cut(pair, "=")
		name, nameErr := url.QueryUnescape(name)
		value, valueErr := url.QueryUnescape(value)
		if nameErr != nil || valueErr != nil {
			return errors.New("invalid escape sequence in the query: write %25 for %")
		}
		settings = append(settings, setting{name, value})
	}

	if err := t.setAll(settings); err != nil {
		return err
	}
	if _, given := t.Settings["tls"]; !given && t.isGRPC() {
		t.TLS = true
	}
	return t.check()
}

func (t *Target) setAll(settings []setting) error {
	if t.isGRPC() {
		return t.setOfficial(settings)
	}
	for _, s := range settings {
		if err := t.setNamed(s.name, s.value); err != nil {
			return err
		}
	}
	return nil
}

func (t *Target) setNamed(name, value string) error {
	k := keyNamed(name)
	if k == nil {
		names := keyNames()
		if t.isGRPC() {
			names = append(names, officialKeyNames()...)
		}
		return fmt.Errorf("%w (docs/reference/settings.md lists all keys)", unknownKey(name, names))
	}
	return t.set(k, value)
}

// set adds a setting, after it has checked the value. A second value for the same key is an error.
func (t *Target) set(k *key, value string) error {
	if _, twice := t.Settings[k.name]; twice {
		return fmt.Errorf("key %s is given twice", k.name)
	}

	var scratch Options
	if err := k.set(&scratch, value); err != nil {
		return invalidValue(k.name, value, err)
	}

	if t.Settings == nil {
		t.Settings = make(map[string]string)
	}
	t.Settings[k.name] = value
	return nil
}

// check rejects settings that contradict each other or have no effect. It also moves t.Settings["tls"] to t.TLS.
func (t *Target) check() error {
	var o Options
	t.Apply(&o)

	if value, given := t.Settings["tls"]; given {
		if t.TLS && !o.TargetTLS.On {
			return fmt.Errorf("tls=%s contradicts tls:// or Target.TLS", value)
		}
		t.TLS = o.TargetTLS.On
		delete(t.Settings, "tls") // t.TLS now holds this option, and Target.String prints it from there
	}

	for _, name := range []string{"tlsCA", "tlsServerName", "tlsInsecureSkipVerify", "userCertFile"} {
		if _, given := t.Settings[name]; given && !t.TLS && o.GossipScheme != "https" {
			return fmt.Errorf("key %s has no effect without TLS: add tls=true", name)
		}
	}
	if (o.TargetTLS.UserCert == "") != (o.TargetTLS.UserKey == "") {
		return errors.New("a user certificate requires both userCertFile and userKeyFile")
	}

	if o.GossipScheme != "" && t.isGRPC() {
		return errors.New("key gossip does not apply to gRPC, which uses the same port as gossip: use tls instead")
	}
	for _, name := range []string{"gossip", "gossipTimeout"} {
		if _, given := t.Settings[name]; given && t.Scheme == "tcp" {
			return fmt.Errorf("key %s applies only to discover:// and gossip://", name)
		}
	}
	return nil
}

// Apply writes the settings of the target to the options. It ignores errors, because the values of a parsed or
// validated target are valid.
func (t *Target) Apply(o *Options) {
	o.GRPC = t.isGRPC()
	o.TargetTLS.On = t.TLS
	o.TargetTLS.Logger = o.Logger
	if t.User != "" || t.Password != "" {
		o.User = t.User
		o.Password = t.Password
	}

	for i := range keys {
		if value, given := t.Settings[keys[i].name]; given {
			_ = keys[i].set(o, value)
		}
	}
}
