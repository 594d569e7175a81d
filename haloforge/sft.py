"""`python -m haloforge.sft` is `haloforge sft train`. The work itself is in haloforge/jobs/sft.py."""

from haloforge.hardware.platforms import say_limits

if __name__ == "__main__":
    say_limits(needs_linux=True)
    from haloforge.commands.entry import run_app
    from haloforge.commands.repeated_options import make_strict
    from haloforge.commands.sft import app

    run_app(make_strict(app))
