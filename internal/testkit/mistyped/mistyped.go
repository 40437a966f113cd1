// Package mistyped makes targets with mistakes, for tests that look for their passwords in messages.
package mistyped

import (
	"regexp"
	"slices"
	"strings"
)

// Password matches each recognizable part of the passwords, also an escaped one. No other text has these parts.
var Password = regexp.MustCompile(`(?i)zqx|wvk|\b7319|ж|%D0%B6|\\xd0|\\u0436`)

// passwords have the characters that mean something in a target.
var passwords = func() []string {
	all := []string{"zqxwvk", "Zqx-Wvk7", "73198264", "73198", "жжж", "7319/wvkq", "7319?wvkq", "7319,wvkq", "/zqxq", "%zqxq", "zqxq;wvkq=zqxz", "zqx7://wvkq"}
	for _, c := range `@:/?#%,;=& "'[\ä` + "\n" {
		all = append(all, "zqxq"+string(c)+"wvkq")
	}
	return all
}()

// valid are targets with PW for the password.
var valid = []string{
	"kurrentdb://admin:PW@node:2113?tls=false",
	"esdb+discover://ada:PW@a:2113,b:2113",
	"tcp://admin:PW@node",
	"gossip://ada:PW@a,b?timeout=1s",
	"https://admin:PW@node:2113",
	"ConnectTo=tcp://admin:PW@node:1113; HeartbeatTimeout=500",
	"GossipSeeds=a:2113,b:2113; DefaultUserCredentials=ada:PW; MaxRetries=1",
}

// mistakes are patterns with their replacements.
var mistakes = [][2]string{
	{`^`, ""},
	{`@[^?;]*`, ""},
	{`@[^?;]*`, "@"},
	{`@`, ""},
	{`@`, ":"},
	{`@`, " "},
	{`@`, "/"},
	{`@([^?;]*)`, "@$1:x"},
	{`(\w+:PW)@([^?;]*)`, "$2@$1"},
	{`[\w+]+://`, ""},
	{`://`, "//"},
	{`://`, ":/"},
	{`://`, ":"},
	{`://`, ":///"},
	{`://`, "x://"},
	{`^`, `"`},
	{`^`, "URL="},
	{`; `, " "},
	{`; `, ","},
	{`=`, ":"},
}

// settings have the password in the place of a setting.
var settings = []string{
	"kurrentdb://node?password=PW", "tcp://node?user=admin&pwd=PW", "kurrentdb://node?tls=false;password=PW", "tcp://node?preference=leader,password=PW",
	"tls://node?tlsCA=ca.pem;password=PW", "kurrentdb://node?tlsCAFile=tcp://admin:PW@node", "ConnectTo=tcp://node;Password=PW",
	"ConnectTo=tcp://node;GossipPort=1 DefaultUserCredentials=admin:PW", "ClusterDns=admin:PW",
}

// Targets returns each kind of target with each mistake and each password. A few of them are valid. None has an address
// that can be reached.
func Targets() []string {
	forms := slices.Clone(settings)
	for _, mistake := range mistakes {
		pattern := regexp.MustCompile(mistake[0])
		for _, form := range valid {
			if changed := pattern.ReplaceAllString(form, mistake[1]); changed != form || mistake == mistakes[0] {
				forms = append(forms, changed)
			}
		}
	}
	// In these, a part of the password has become a part of a host with a port. Nothing tells them from correct targets.
	correct := regexp.MustCompile(`(@|7319,)wvkq(node:|a[:,])`)
	return slices.DeleteFunc(With(forms...), correct.MatchString)
}

// With returns each form with each password in the place of PW.
func With(forms ...string) (texts []string) {
	for _, form := range forms {
		for _, password := range passwords {
			texts = append(texts, strings.ReplaceAll(form, "PW", password))
		}
	}
	return texts
}
