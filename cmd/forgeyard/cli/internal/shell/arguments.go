// This file explains usage errors: too many or too few arguments, and flag values of the wrong type.

package shell

import (
	"errors"
	"fmt"
	"math/big"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Args returns a validator for the number of positional arguments. names describes the arguments in its error message.
func Args(least, most int, names string) cobra.PositionalArgs {
	return func(c *cobra.Command, given []string) error {
		if len(given) >= least && (most < 0 || len(given) <= most) {
			return nil
		}
		return wrongArguments(c, names, strconv.Itoa(len(given)))
	}
}

// NoArguments is for commands that take flags only.
func NoArguments(c *cobra.Command, given []string) error {
	if len(given) == 0 {
		return nil
	}
	return wrongArguments(c, "", strconv.Itoa(len(given)))
}

// wrongArguments returns an error that says which arguments a command takes. Empty names means that it takes none.
func wrongArguments(c *cobra.Command, names, given string) error {
	if names == "" {
		return Usagef("leave them out; its flags: "+c.CommandPath()+" --help", "%s takes no arguments, %s given", c.CommandPath(), given)
	}
	return Usagef("usage: "+c.CommandPath()+" "+names, "%s takes %s, %s given", c.CommandPath(), names, given)
}

// CobraError converts cobra's plain errors into usage errors that say which arguments the command takes.
func CobraError(c *cobra.Command, err error) error {
	var known *UsageError
	message := err.Error()
	switch {
	case errors.As(err, &known):
		return err
	case strings.HasPrefix(message, "unknown command") && !c.HasAvailableSubCommands():
		return wrongArguments(c, "", strconv.Itoa(len(c.Flags().Args()))) // cobra.NoArgs reports any argument with this message.
	case strings.HasPrefix(message, "unknown command"):
		return Usagef("see: "+c.CommandPath()+" --help", "%s", message)
	case strings.HasPrefix(message, "if any flags in the group "):
		_, given, _ := strings.Cut(strings.TrimSuffix(message, "] were all set"), "; [")
		return Usagef("give one of them", "--%s exclude each other", strings.ReplaceAll(given, " ", " and --"))
	case strings.HasPrefix(message, "accepts "), strings.HasPrefix(message, "requires at "):
		names := strings.TrimPrefix(strings.TrimPrefix(c.Use, c.Name()), " ")
		// Each of these cobra messages ends with the number of arguments that were given.
		return wrongArguments(c, names, message[strings.LastIndexByte(message, ' ')+1:])
	}
	return err
}

// FlagError replaces a parser's error with one that says what the flag expects.
func FlagError(c *cobra.Command, err error) error {
	message := err.Error()
	if wrong := (*pflag.InvalidValueError)(nil); errors.As(err, &wrong) {
		if want := expected(wrong.GetFlag(), wrong.GetValue()); want != "" {
			message = fmt.Sprintf("--%s takes %s, not %q", wrong.GetFlag().Name, want, wrong.GetValue())
		}
	}
	return Usagef("see: "+c.CommandPath()+" --help", "%s", message)
}

// WantedFormat looks for the output format json or yaml on a command line whose parsing stopped at an invalid flag, so
// that the error can still be printed in that format.
func WantedFormat(args []string) string {
	for i, arg := range args {
		value, ok := strings.CutPrefix(arg, "--output=")
		switch {
		case arg == "--":
			return ""
		case (arg == "-o" || arg == "--output") && i+1 < len(args):
			value = args[i+1]
		case !ok:
			value = strings.TrimPrefix(strings.TrimPrefix(arg, "-o"), "=")
		}
		if (value == formatJSON || value == FormatYAML) && value != arg {
			return value
		}
	}
	return ""
}

// expected describes the valid values of a flag. It returns "" if the flag's own error describes them.
func expected(f *pflag.Flag, refused string) string {
	number, isWhole := new(big.Int).SetString(refused, 0)
	tooBig := isWhole && number.Sign() > 0
	switch kind := f.Value.Type(); {
	case strings.HasPrefix(kind, "uint") && tooBig, strings.HasPrefix(kind, "int") && tooBig:
		return "a smaller number"
	case strings.HasPrefix(kind, "uint"):
		return "a whole number of 0 or more"
	case strings.HasPrefix(kind, "int"):
		return "a whole number"
	case strings.HasPrefix(kind, "float"):
		return "a number"
	case kind == "duration":
		return "a duration such as 30s, 5m or 1h30m"
	case kind == "bool":
		return "true or false"
	}
	return ""
}
