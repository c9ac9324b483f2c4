package daemon

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/shoal-project/shoal/internal/text/userinput"
)

// readSettings sets the flags that are not on the command line: from the environment, or else from the file of --config.
func readSettings(flags *pflag.FlagSet, env func(string) (string, bool)) error {
	file, err := readConfig(flags, env)
	if err != nil {
		return err
	}
	var errs []error
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Changed || f.Name == "config" || f.Name == "help" {
			return
		}
		values, from := file[f.Name], "--config: "+f.Name
		if v, ok := env(variable(f.Name)); ok {
			values, from = []string{trimVariable(v)}, variable(f.Name)
		}
		if list, ok := f.Value.(pflag.SliceValue); ok && values != nil && len(values) == 0 {
			errs = append(errs, list.Replace(values)) // [] also replaces the default
		}
		for _, v := range values {
			if err := flags.Set(f.Name, v); err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", from, err))
				return
			}
		}
	})
	return errors.Join(errs...)
}

// variable returns the environment variable of a flag: SHOAL_KEEP_FREE for keep-free.
func variable(flag string) string {
	return "SHOAL_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// trimVariable removes what a variable gets from the file or the Secret that it was read from.
func trimVariable(value string) string { return strings.Trim(userinput.Text(value), "\r\n") }

// readConfig reads the file of --config. It returns the values of each flag in the file; a list has several.
func readConfig(flags *pflag.FlagSet, env func(string) (string, bool)) (map[string][]string, error) {
	f := flags.Lookup("config")
	if f == nil {
		return nil, nil
	}
	path := f.Value.String()
	if v, ok := env(variable("config")); ok && !f.Changed {
		path = trimVariable(v)
	}
	if path == "" {
		return nil, nil
	}
	documents, err := userinput.ReadYAML(path, nil, userinput.MaxSettings)
	if err != nil {
		return nil, fmt.Errorf("--config: %w", err)
	}
	values := map[string][]string{}
	for _, d := range documents {
		if err := addSettings(values, flags, d.Value); err != nil {
			return nil, fmt.Errorf("--config %s: %w", path, err)
		}
	}
	return values, nil
}

// addSettings adds the settings of one document to values.
func addSettings(values map[string][]string, flags *pflag.FlagSet, document userinput.Value) error {
	fields, err := document.Fields()
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		f := flags.Lookup(name)
		if f == nil || name == "config" {
			return fmt.Errorf("line %d: there is no flag %q", fields[name].Line(), name)
		}
		if values[name] == nil {
			values[name] = []string{}
		}
		for _, item := range fields[name].Items() {
			if len(values[name]) > 0 && !isRepeatable(f) {
				return fmt.Errorf("line %d: %s takes only one value", item.Line(), name)
			}
			text, err := onCommandLine(f, item)
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			values[name] = append(values[name], text)
		}
	}
	return nil
}

func isRepeatable(f *pflag.Flag) bool {
	_, isList := f.Value.(pflag.SliceValue)
	return isList || f.Value.Type() == "stringToString"
}

// onCommandLine returns a value of the file as f takes it on the command line. An object stays YAML.
func onCommandLine(f *pflag.Flag, v userinput.Value) (string, error) {
	if _, err := v.Fields(); err == nil && isRepeatable(f) {
		text, err := v.YAML()
		return strings.TrimSpace(string(text)), err
	}
	switch f.Value.Type() { // the flag itself judges what is not a boolean or a number of YAML
	case "bool":
		if on, err := userinput.Decode[*bool](v); err == nil && on != nil {
			return strconv.FormatBool(*on), nil
		}
	case "int", "int32", "int64", "bytes":
		if n, err := strconv.ParseInt(v.String(), 10, 64); err == nil { // the flag takes 010 for 8
			return strconv.FormatInt(n, 10), nil
		}
		if n, err := userinput.Decode[*int64](v); err == nil && n != nil {
			return strconv.FormatInt(*n, 10), nil
		}
	}
	return userinput.Decode[string](v)
}
