"""PowerShell, which is only parsed (verifier.py)."""

from haloforge.judge.languages.record import KnownLanguage, KnownTool, Syntax

RECORDS = (
    KnownLanguage(
        "powershell",
        "PowerShell",
        "main.ps1",
        also="ps1 pwsh ps psm1",
        named_by=r"(?i)\bpowershell|\bpwsh\b",
        marks=(
            (9, r"\b(?:Write|Get|Set|New|Remove|Add|Import|Export|ConvertTo|ConvertFrom|Select|Where|ForEach|Start"
                r"|Stop|Test|Out|Invoke"
                r"|Sort|Measure|Read|Join|Split|Copy|Move|Group|Format)-[A-Z]\w+"),
            (8, r"^[ \t]*param\s*\($|\[(?:CmdletBinding|Parameter|string|int|switch|bool|array|hashtable"
                r"|PSCustomObject|ValidateSet)\b[^\]]*\]\s*\$?"),
            (5, r"^[ \t]*\$\w[\w:.]*(?:\[.*?\])?\s*[+-]?=\s|\s-(?:eq|ne|gt|lt|ge|le|like|match|notmatch|contains"
                r"|and|or|not|join|split|replace)\s"),
            (4, r"\$_\b|\$(?:true|false|null|env:|script:|global:|PSScriptRoot|args)|^[ \t]*function\s+[A-Z]\w*-\w+"
                r"|\bforeach\s*\(\s*\$"),
        ),
        rank=11,
        syntax=Syntax(
            (
                r"<#.*?(?:#>|\Z)",
                r"(?<![\w`])#[^\n]*",
                r"@(?P<here>[\"'])[ \t]*\n.*?(?:\n(?P=here)@|\Z)",
                r"\"(?:`.|\"\"|[^\"`])*\"?",
                r"'[^']*'?",
            )
        ),
        tools=(
            KnownTool(
                "pwsh",
                page="https://learn.microsoft.com/powershell/scripting/install/installing-powershell-on-linux",
                locator="verifier:locate_pwsh",
            ),
        ),
    ),
)  # fmt: skip
