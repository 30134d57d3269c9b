"""Draws a terminal's screen as a picture."""

import pyte
from PIL import Image, ImageColor, ImageDraw, ImageFont

CELL_WIDTH, CELL_HEIGHT = 9, 18
FOREGROUND, BACKGROUND = "#cdd6f4", "#1e1e2e"
# The terminal's own colours in the same theme. pyte calls yellow brown.
ANSI = {"red": "#f38ba8", "green": "#a6e3a1", "brown": "#f9e2af", "blue": "#89b4fa", "magenta": "#f5c2e7", "cyan": "#94e2d5"}


def color(name: str, default: str) -> str:
    """Converts pyte's name of a colour, or its six hexadecimal digits."""
    name = name.removeprefix("bright")
    if name in ANSI:
        return ANSI[name]
    return default if name == "default" else name if name in ImageColor.colormap else f"#{name}"


def render(text: str, columns: int, rows: int, is_paletted: bool = True) -> Image.Image:
    """Returns the picture of the output of `tmux capture-pane -e`, with a palette of 256 colours or in RGB."""
    screen = pyte.Screen(columns, rows)
    pyte.Stream(screen).feed("\r\n".join(text.splitlines()[:rows]))
    fonts = [ImageFont.truetype(name, 15) for name in ("DejaVuSansMono.ttf", "DejaVuSansMono-Bold.ttf")]
    image = Image.new("RGB", (columns * CELL_WIDTH, rows * CELL_HEIGHT))
    draw = ImageDraw.Draw(image)
    for row in range(rows):
        for column in range(columns):
            cell, x, y = screen.buffer[row][column], column * CELL_WIDTH, row * CELL_HEIGHT
            colors = [color(cell.fg, FOREGROUND), color(cell.bg, BACKGROUND)]
            ink, paper = reversed(colors) if cell.reverse else colors
            draw.rectangle((x, y, x + CELL_WIDTH, y + CELL_HEIGHT), fill=paper)
            if cell.data == "⏸":  # The font lacks it.
                for left in x + 1, x + 6:
                    draw.rectangle((left, y + 4, left + 1, y + 13), fill=ink)
            elif cell.data != " ":
                draw.text((x, y), cell.data, font=fonts[cell.bold], fill=ink)
    return image.quantize(256) if is_paletted else image
