"""Runs nginx on loopback until the test exits."""
import atexit
import subprocess

from real.lib.session import until


def start(directory, port):
    """Answers every request with `hello` and logs it to `access.log` in the directory."""
    (directory / "nginx.conf").write_text(f"""
        daemon off; master_process off; pid nginx.pid; events {{}}
        http {{ access_log access.log; server {{ listen 127.0.0.1:{port}; return 200 hello; }} }}""")
    process = subprocess.Popen(["nginx", "-p", directory, "-e", "stderr", "-c", "nginx.conf"])
    atexit.register(process.terminate)
    assert until((directory / "nginx.pid").exists, 10), "nginx did not start"
