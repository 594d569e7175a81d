"""A compile server for mcs: mono takes three times as long to start and JIT-compile mcs as mcs takes to compile.

Only successful builds are trusted. mcs keeps state from one program to the next, so its errors may be spurious.
"""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path

from haloforge.core.errors import MissingTool, SandboxFault
from haloforge.judge import sandbox
from haloforge.judge.sandbox import MIB, Limits
from haloforge.judge.verifiers.builds import CompilerServer
from haloforge.judge.verifiers.toolchain import find_tool_path

MAX_PROGRAMS_PER_COMPILER = 200


def describe_server(level: str) -> CompilerServer:
    argv = (find_tool_path("mono"), "server.exe", _find_mcs_assembly())
    return CompilerServer({"server.exe": _server(level)}, argv, most_programs=MAX_PROGRAMS_PER_COMPILER)


@cache
def _find_mcs_assembly() -> str:
    """Return the assembly that the script `mcs` starts."""
    match = re.search(r"/\S+/mcs\.exe", Path(find_tool_path("mcs")).read_text(errors="replace"))
    if not match:
        raise MissingTool("mcs is not the script that starts mono's mcs.exe")
    return match[0]


@cache
def _server(level: str) -> bytes:
    """Compile the server, which calls mcs for each request, and return its executable."""
    with sandbox.box({"server.cs": _SERVER}, Limits(memory_bytes=1024 * MIB), level=level) as build_sandbox:
        outcome = build_sandbox.run([find_tool_path("mcs"), "-out:server.exe", "server.cs"])
        if not outcome.ok:
            raise SandboxFault(f"mcs does not compile its own server: {outcome.stderr[-200:].decode(errors='replace')}")
        return build_sandbox.run(["/bin/cat", "server.exe"]).stdout


_SERVER = """using System;
using System.Diagnostics;
using System.IO;
using System.Reflection;
using System.Text;

static class Server
{
    static Stream input = Console.OpenStandardInput();

    static byte[] Bytes(Stream from, int count)
    {
        var data = new byte[count];
        for (int at = 0; at < count;)
        {
            int more = from.Read(data, at, count - at);
            if (more <= 0) Environment.Exit(0);
            at += more;
        }
        return data;
    }

    static int Number(Stream from)
    {
        var b = Bytes(from, 4);
        return b[0] << 24 | b[1] << 16 | b[2] << 8 | b[3];
    }

    static string Text(Stream from) { return Encoding.UTF8.GetString(Bytes(from, Number(from))); }

    static void Put(Stream to, int n)
    {
        to.Write(new byte[] { (byte)(n >> 24), (byte)(n >> 16), (byte)(n >> 8), (byte)n }, 0, 4);
    }

    static void Put(Stream to, byte[] field)
    {
        Put(to, field.Length);
        to.Write(field, 0, field.Length);
    }

    static void Main(string[] given)
    {
        var compile = Assembly.LoadFrom(given[0]).GetType("Mono.CSharp.CompilerCallableEntryPoint")
            .GetMethod("InvokeCompiler");
        var output = Console.OpenStandardOutput();
        Console.SetOut(TextWriter.Null);
        var self = Process.GetCurrentProcess();
        var spent = self.TotalProcessorTime;
        for (;;)
        {
            var message = new MemoryStream(Bytes(input, Number(input)));
            var arguments = new string[int.Parse(Text(message))];
            for (int i = 0; i < arguments.Length; i++) arguments[i] = Text(message);
            var result = Array.Find(arguments, word => word.StartsWith("-out:")).Substring(5);
            while (message.Position < message.Length)
            {
                var name = Text(message);
                var folder = Path.GetDirectoryName(name);
                if (folder != "") Directory.CreateDirectory(folder);
                File.WriteAllText(name, Text(message), new UTF8Encoding(false));
            }
            bool ok = (bool)compile.Invoke(null, new object[] { arguments, TextWriter.Null });
            var program = ok ? File.ReadAllBytes(result) : new byte[0];
            foreach (var name in Directory.GetFiles(".")) if (name != "./server.exe") File.Delete(name);
            foreach (var name in Directory.GetDirectories(".")) Directory.Delete(name, true);
            self.Refresh();
            var now = self.TotalProcessorTime;
            var answer = new MemoryStream();
            Put(answer, Encoding.UTF8.GetBytes(((long)((now - spent).TotalMilliseconds * 1000)).ToString()));
            Put(answer, 0);
            if (ok)
            {
                Put(answer, Encoding.UTF8.GetBytes(result));
                Put(answer, program);
            }
            Put(output, answer.ToArray());
            output.Flush();
            spent = now;
        }
    }
}
"""
