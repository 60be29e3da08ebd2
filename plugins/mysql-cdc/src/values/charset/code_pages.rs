//! Lists the character sets that are not Unicode, with their differences from the closest WHATWG encoding.
//!
//! The differences are the results of `CONVERT`, which are the same in MySQL and MariaDB.

use encoding_rs::*;

use super::legacy::CodePage;
use super::legacy::Scheme::{Double, EucJp, Gb18030, SevenBit, ShiftJis, Single};

#[rustfmt::skip]
pub(super) static CODE_PAGES: &[CodePage] = &[
    CodePage::new("armscii8", Single, &ISO_8859_15_INIT, &[
        (0xA1, "❁§։)(»«—.՝,-՟…՜՛՞ԱաԲբԳգԴդԵեԶզԷէԸըԹթԺժԻիԼլԽխԾծԿկՀհՁձՂղՃճՄմՅյՆնՇշՈ"),
        (0xE1, "ոՉչՊպՋջՌռՍսՎվՏտՐրՑցՒւՓփՔքՕօՖֆ’'"),
    ]),
    CodePage::new("ascii", SevenBit, &WINDOWS_1252_INIT, &[]),
    CodePage::new("big5", Double, &BIG5_INIT, &[
        (0xA145, "•"), (0xA14E, "､"), (0xA1C2, "‾"), (0xA1E3, "∼"), (0xA1F2, "♁☉"), (0xA241, "／＼"), (0xA244, "¥"),
        (0xA246, "¢£"),
        (0xC6A1, "ヾゝゞ々ぁあぃいぅうぇえぉおかがきぎくぐけげこごさざしじすずせぜそぞただちぢっつづてでとどなに"),
        (0xC6D0, "ぬねのはばぱひびぴふぶぷへべぺほぼぽまみむめもゃやゅゆょよらりるれろゎわゐゑをんァアィイゥウェ"),
        (0xC740, "エォオカガキギクグケゲコゴサザシジスズセゼソゾタダチヂッツヅテデトドナニヌネノハバパヒビピフブ"),
        (0xC76F, "プヘベペホボポマミムメモャヤュユ"),
        (0xC7A1, "ョヨラリルレロヮワヰヱヲンヴヵヶДЕЁЖЗИЙКЛМУФХЦЧШЩЪЫЬЭЮЯабвгдеёж"),
        (0xC7D0, "зийклмнопрстуфхцчшщъыьэюя①②③④⑤⑥⑦⑧⑨⑩⑴⑵⑶⑷⑸⑹⑺⑻⑼⑽"),
    ]),
    CodePage::new("cp1250", Single, &WINDOWS_1250_INIT, &[
        (0x81, "�"), (0x83, "�"), (0x88, "�"), (0x90, "�"), (0x98, "�"),
    ]),
    CodePage::new("cp1251", Single, &WINDOWS_1251_INIT, &[(0x98, "�")]),
    CodePage::new("cp1256", Single, &WINDOWS_1256_INIT, &[
        (0x8A, "�"), (0x8F, "�"), (0x98, "�"), (0x9A, "�"), (0x9F, "�"), (0xAA, "�"), (0xC0, "�"), (0xFF, "�"),
    ]),
    CodePage::new("cp1257", Single, &WINDOWS_1257_INIT, &[
        (0x81, "�"), (0x83, "�"), (0x88, "�"), (0x8A, "�"), (0x8C, "�"), (0x90, "�"), (0x98, "�"), (0x9A, "�"),
        (0x9C, "�"), (0x9F, "�"),
    ]),
    CodePage::new("cp850", Single, &WINDOWS_1252_INIT, &[
        (0x80, "ÇüéâäàåçêëèïîìÄÅÉæÆôöòûùÿÖÜø£Ø×ƒáíóúñÑªº¿®¬½¼¡«»░▒▓│┤ÁÂÀ©╣║╗╝¢¥┐"),
        (0xC0, "└┴┬├─┼ãÃ╚╔╩╦╠═╬¤ðÐÊËÈıÍÎÏ┘┌█▄¦Ì▀ÓßÔÒõÕµþÞÚÛÙýÝ¯´\u{ad}±‗¾¶§÷¸°¨·"), (0xFB, "¹³²■\u{a0}"),
    ]),
    CodePage::new("cp852", Single, &WINDOWS_1252_INIT, &[
        (0x80, "ÇüéâäůćçłëŐőîŹÄĆÉĹĺôöĽľŚśÖÜŤťŁ×čáíóúĄąŽžĘę¬źČş«»░▒▓│┤ÁÂĚŞ╣║╗╝Żż┐"),
        (0xC0, "└┴┬├─┼Ăă╚╔╩╦╠═╬¤đĐĎËďŇÍÎě┘┌█▄ŢŮ▀ÓßÔŃńňŠšŔÚŕŰýÝţ´\u{ad}˝˛ˇ˘§÷¸°¨˙"), (0xFB, "űŘř■\u{a0}"),
    ]),
    CodePage::new("cp866", Single, &IBM866_INIT, &[(0xFC, "ⁿ²")]),
    CodePage::new("cp932", ShiftJis, &SHIFT_JIS_INIT, &[]),
    CodePage::new("dec8", Single, &ISO_8859_15_INIT, &[
        (0xA4, "�"), (0xA6, "�"), (0xA8, "¤"), (0xAC, "����"), (0xB4, "�"), (0xB8, "�"), (0xBC, "¼½�"), (0xD0, "�"),
        (0xD7, "Œ"), (0xDD, "Ÿ�"), (0xF0, "�"), (0xF7, "œ"), (0xFD, "ÿ��"),
    ]),
    CodePage::new("eucjpms", EucJp, &EUC_JP_INIT, &[
        (0x8FA2C3, "￤"), (0x8FF3F3, "ⅰⅱⅲⅳⅴⅵⅶⅷⅸⅹⅠⅡ"),
        (0x8FF4A1, "ⅢⅣⅤⅥⅦⅧⅨⅩ＇＂㈱№℡炻仼僴凬匇匤﨎咊坙﨏\u{fa10}增寬峵嵓﨑德悅愠敎昻晥\u{fa12}"),
        (0x8FF4C5, "\u{f929}栁﨓﨔橫櫢淸淲瀨\u{fa15}\u{fa16}甁皂皞\u{fa17}礰\u{fa18}"),
        (0x8FF4D6, "\u{fa19}\u{fa1a}\u{fa1b}竧\u{fa1c}\u{fa1d}綠緖\u{fa1e}"),
        (0x8FF4DF, "荢﨟薰\u{fa20}﨡蠇\u{fa22}譿賴赶﨣﨤\u{fa25}郞\u{fa26}鄕﨧﨨閒"),
        (0x8FF4F2, "\u{f9dc}﨩霻靍靑\u{fa2a}\u{fa2b}\u{fa2c}馞髙魲\u{fa2d}"), (0x8FF4FE, "黑"),
    ]),
    CodePage::new("euckr", Double, &EUC_KR_INIT, &[]),
    CodePage::new("gb18030", Gb18030, &GB18030_INIT, &[
        (0xA3A0, "\u{e5e5}"), (0xA6D9, "\u{e78d}\u{e78e}\u{e78f}\u{e790}\u{e791}\u{e792}"), (0xA6DF, "\u{e793}"),
        (0xA6EC, "\u{e794}\u{e795}"), (0xA6F3, "\u{e796}"), (0xFE59, "\u{e81e}"), (0xFE61, "\u{e826}"),
        (0xFE66, "\u{e82b}\u{e82c}"), (0xFE6D, "\u{e832}"), (0xFE7E, "\u{e843}"), (0xFE90, "\u{e854}"),
        (0xFEA0, "\u{e864}"),
    ]),
    CodePage::new("gb2312", Double, &GBK_INIT, &[(0xA1A4, "・"), (0xA1AA, "―")]),
    CodePage::new("gbk", Double, &GBK_INIT, &[]),
    CodePage::new("geostd8", Single, &WINDOWS_1252_INIT, &[
        (0x81, "�"), (0x83, "�"), (0x88, "�"), (0x8A, "�"), (0x8C, "�����"), (0x98, "���"), (0x9C, "����"),
        (0xC0, "აბგდევზჱთიკლმნჲოპჟრსტჳუფქღყშჩცძწჭხჴჯჰჵ�����������������������№��"),
    ]),
    CodePage::new("greek", Single, &ISO_8859_7_INIT, &[(0xA1, "ʽʼ"), (0xA4, "��"), (0xAA, "�")]),
    CodePage::new("hebrew", Single, &ISO_8859_8_INIT, &[(0xAF, "‾")]),
    CodePage::new("hp8", Single, &ISO_8859_15_INIT, &[
        (0xA1, "ÀÂÈÊËÎÏ´ˋˆ¨˜ÙÛ₤¯Ýý°ÇçÑñ¡¿¤£¥§ƒ¢âêôûáéóúàèòùäëöüÅîØÆåíøæÄìÖÜÉïßÔÁ"),
        (0xE1, "ÃãÐðÍÌÓÒÕõŠšÚŸÿÞþ·µ¶¾—¼½ªº«■»±�"),
    ]),
    CodePage::new("keybcs2", Single, &WINDOWS_1252_INIT, &[
        (0x80, "ČüéďäĎŤčěĚĹÍľĺÄÁÉžŽôöÓůÚýÖÜŠĽÝŘťáíóúňŇŮÔšřŕŔ¼¡«»░▒▓│┤╡╢╖╕╣║╗╝╜╛┐"),
        (0xC0, "└┴┬├─┼╞╟╚╔╩╦╠═╬╧╨╤╥╙╘╒╓╫╪┘┌█▄▌▐▀αßΓπΣσµτΦΘΩδ∞φε∩≡±≥≤⌠⌡÷≈°∙·√ⁿ²■\u{a0}"),
    ]),
    CodePage::new("koi8r", Single, &KOI8_R_INIT, &[]),
    CodePage::new("koi8u", Single, &KOI8_U_INIT, &[(0x95, "•"), (0xAE, "╝"), (0xBE, "╬")]),
    CodePage::new("latin1", Single, &WINDOWS_1252_INIT, &[]),
    CodePage::new("latin2", Single, &ISO_8859_2_INIT, &[]),
    CodePage::new("latin5", Single, &WINDOWS_1254_INIT, &[
        (0x80, "\u{80}"), (0x82, "\u{82}\u{83}\u{84}\u{85}\u{86}\u{87}\u{88}\u{89}\u{8a}\u{8b}\u{8c}"),
        (0x91, "\u{91}\u{92}\u{93}\u{94}\u{95}\u{96}\u{97}\u{98}\u{99}\u{9a}\u{9b}"), (0x9C, "\u{9c}"),
        (0x9F, "\u{9f}"),
    ]),
    CodePage::new("latin7", Single, &ISO_8859_13_INIT, &[]),
    CodePage::new("macce", Single, &WINDOWS_1252_INIT, &[
        (0x80, "ÄĀāÉĄÖÜáąČäčĆćéŹźĎíďĒēĖóėôöõúĚěü†°Ę"), (0xA4, "§•¶ß®"),
        (0xAA, "™ę¨≠ģĮįĪ≤≥īĶ∂∑łĻļĽľĹĺŅņŃ¬√ńŇ∆«»…\u{a0}ňŐÕőŌ–—“”‘’÷◊ōŔŕŘ‹›řŖŗŠ‚„š"),
        (0xE5, "ŚśÁŤťÍŽžŪÓÔūŮÚůŰűŲųÝýķŻŁżĢˇ"),
    ]),
    CodePage::new("macroman", Single, &MACINTOSH_INIT, &[]),
    CodePage::new("sjis", ShiftJis, &SHIFT_JIS_INIT, &[
        (0x815F, "\\〜‖"), (0x817C, "−"), (0x8191, "¢£"), (0x81CA, "¬"),
    ]),
    CodePage::new("swe7", SevenBit, &WINDOWS_1252_INIT, &[(0x40, "É"), (0x5B, "ÄÖÅÜ"), (0x60, "é"), (0x7B, "äöåü�")]),
    CodePage::new("tis620", Single, &WINDOWS_874_INIT, &[
        (0x80, "\u{80}"), (0x85, "\u{85}"), (0x91, "\u{91}\u{92}\u{93}\u{94}\u{95}\u{96}\u{97}"), (0xA0, "�"),
    ]),
    CodePage::new("ujis", EucJp, &EUC_JP_INIT, &[
        (0xA1C0, "\\〜‖"), (0xA1DD, "−"), (0xA1F1, "¢£"), (0xA2CC, "¬"), (0x8FA2B7, "~"),
    ]),
];
